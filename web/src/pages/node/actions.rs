//! What an operator does to a node.

use super::View;
use crate::data::api;
use crate::data::navigation;
use crate::data::store::{Act, Ask, Store};
use crate::ui::button::{Action, act, ask};
use gloo_net::http::Method;
use krakend_api::{NodeState, Role};
use leptos::prelude::*;
use std::sync::Arc;

fn order(method: Method, path: String, said: String) -> Act {
    Arc::new(move || {
        let (method, path, said) = (method.clone(), path.clone(), said.clone());
        Box::pin(async move { api::write(method, &path, None, &[]).await.map(|_| said) })
    })
}

/// Drain, restart, remove.
#[component]
pub fn Actions(store: Store, page: View) -> impl IntoView {
    let name = move || {
        page.node
            .with_untracked(|n| n.as_ref().map(|n| n.name.clone()).unwrap_or_default())
    };
    let path = move |what: &str| page.id.with_value(|id| format!("/v1/nodes/{id}{what}"));
    let draining = Memo::new(move |_| page.of(|n| n.draining_since.is_some()));
    let there = Memo::new(move |_| page.of(|n| n.state != NodeState::Removed));
    let silent = Signal::derive(move || {
        let active = page
            .node
            .with(|n| n.as_ref().is_some_and(|n| n.state == NodeState::Active));
        (!active).then(|| "The node is not responding.".to_owned())
    });
    let drain = move || {
        let name = name();
        if draining.get_untracked() {
            act(
                store,
                &order(
                    Method::POST,
                    path("/undrain"),
                    format!("{name} takes traffic again."),
                ),
            );
            return;
        }
        ask(store, Ask {
            title: format!("Drain {name}?"),
            consequence: vec![(
                "No new traffic:".to_owned(),
                "its health check fails, so load balancers stop sending requests. Requests in flight finish. The node keeps its seat and its configuration.".to_owned(),
            )],
            typed: None,
            safe: format!("Keep {name} serving"),
            danger: format!("Drain {name}"),
            dangerous: true,
            run: order(Method::POST, path("/drain"), format!("{name} is draining.")),
        });
    };
    let restart = move || {
        let name = name();
        ask(
            store,
            Ask {
                title: format!("Restart the gateway on {name}?"),
                consequence: vec![(
                    "No requests are lost:".to_owned(),
                    "a new gateway starts and takes over before the old one stops.".to_owned(),
                )],
                typed: None,
                safe: "Cancel".to_owned(),
                danger: "Restart".to_owned(),
                dangerous: false,
                run: order(
                    Method::POST,
                    path("/restart"),
                    format!("{name} is restarting its gateway."),
                ),
            },
        );
    };
    let remove = move || {
        let name = name();
        let run: Act = {
            let delete = order(
                Method::DELETE,
                path(""),
                format!("{name} removed. Its statistics are kept until they expire."),
            );
            Arc::new(move || {
                let doing = delete();
                Box::pin(async move {
                    let said = doing.await?;
                    navigation::go(store, "/nodes");
                    Ok(said)
                })
            })
        };
        ask(store, Ask {
            title: format!("Remove {name} from the fleet?"),
            consequence: vec![
                ("Its seat is free immediately.".to_owned(), "The node keeps serving its current configuration, without updates or statistics.".to_owned()),
                (String::new(), "If krakend-node is still running there, it rejoins as soon as a seat is free: stop it first.".to_owned()),
            ],
            typed: Some(name.clone()),
            safe: format!("Keep {name}"),
            danger: format!("Remove {name}"),
            dangerous: true,
            run,
        });
    };
    view! {
        {move || there.get().then(|| {
            let label = Signal::derive(move || if draining.get() { "Undrain" } else { "Drain" }.to_owned());
            view! {
                <Action store label need=Role::Operator blocked=silent testid="node-drain" run=drain />
                <Action store label="Restart gateway" need=Role::Operator blocked=silent testid="node-restart" run=restart />
                <Action store label="Remove" need=Role::Operator class="danger" testid="node-remove" run=remove />
            }
        })}
    }
}
