//! The actions that an operator can perform on a node.

use super::NodePageState;
use crate::data::api;
use crate::data::navigation;
use crate::data::store::{AppStore, AsyncAction, ConfirmPrompt};
use crate::ui::button::{ActionButton, confirm, run_action};
use gloo_net::http::Method;
use krakend_api::{NodeState, Permission};
use leptos::prelude::*;
use std::sync::Arc;

fn request_action(method: Method, path: String, success_message: String) -> AsyncAction {
    Arc::new(move || {
        let (method, path, success_message) =
            (method.clone(), path.clone(), success_message.clone());
        Box::pin(async move {
            api::write(method, &path, None, &[])
                .await
                .map(|_| success_message)
        })
    })
}

pub fn confirm_drain(store: AppStore, id: &str, name: &str) {
    confirm(store, ConfirmPrompt {
            title: format!("Drain {name}?"),
            consequences: vec![(
                "No new traffic:".to_owned(),
                "its health check fails, so load balancers stop sending requests. Requests in flight finish. The node keeps its seat and its configuration.".to_owned(),
            )],
            required_input: None,
            cancel_label: format!("Keep {name} serving"),
            confirm_label: format!("Drain {name}"),
            dangerous: true,
            run: request_action(Method::POST, format!("/v1/nodes/{id}/drain"), format!("{name} is draining.")),
        });
}

pub fn confirm_restart(store: AppStore, id: &str, name: &str) {
    confirm(
        store,
        ConfirmPrompt {
            title: format!("Restart the gateway on {name}?"),
            consequences: vec![(
                "No requests are lost:".to_owned(),
                "a new gateway starts and takes over before the old one stops.".to_owned(),
            )],
            required_input: None,
            cancel_label: "Cancel".to_owned(),
            confirm_label: "Restart".to_owned(),
            dangerous: false,
            run: request_action(
                Method::POST,
                format!("/v1/nodes/{id}/restart"),
                format!("{name} is restarting its gateway."),
            ),
        },
    );
}

/// The buttons that drain the node, restart its gateway and remove it.
#[component]
pub fn NodeActions(store: AppStore, page: NodePageState) -> impl IntoView {
    let name = move || {
        page.node
            .with_untracked(|n| n.as_ref().map(|n| n.name.clone()).unwrap_or_default())
    };
    let path = move |suffix: &str| page.id.with_value(|id| format!("/v1/nodes/{id}{suffix}"));
    let draining = Memo::new(move |_| page.with_node(|n| n.draining_since.is_some()));
    let is_member = Memo::new(move |_| page.with_node(|n| n.state != NodeState::Removed));
    let inactive_reason = Signal::derive(move || {
        let active = page
            .node
            .with(|n| n.as_ref().is_some_and(|n| n.state == NodeState::Active));
        (!active).then(|| "The node is not responding.".to_owned())
    });
    let drain = move || {
        let name = name();
        if draining.get_untracked() {
            run_action(
                store,
                &request_action(
                    Method::POST,
                    path("/undrain"),
                    format!("{name} takes traffic again."),
                ),
            );
            return;
        }
        confirm_drain(store, &page.id.get_value(), &name);
    };
    let restart = move || confirm_restart(store, &page.id.get_value(), &name());
    let remove = move || {
        let name = name();
        let run: AsyncAction = {
            let delete = request_action(
                Method::DELETE,
                path(""),
                format!("{name} removed. Its statistics are kept until they expire."),
            );
            Arc::new(move || {
                let future = delete();
                Box::pin(async move {
                    let success_message = future.await?;
                    navigation::navigate(store, "/nodes");
                    Ok(success_message)
                })
            })
        };
        confirm(store, ConfirmPrompt {
            title: format!("Remove {name} from the fleet?"),
            consequences: vec![
                ("Its seat is free immediately.".to_owned(), "The node keeps serving, without rollouts or statistics.".to_owned()),
                (String::new(), "If krakend-node is still running there, it rejoins as soon as a seat is free: stop it first.".to_owned()),
            ],
            required_input: Some(name.clone()),
            cancel_label: format!("Keep {name}"),
            confirm_label: format!("Remove {name}"),
            dangerous: true,
            run,
        });
    };
    view! {
        {move || is_member.get().then(|| {
            let label = Signal::derive(move || if draining.get() { "Undrain" } else { "Drain" }.to_owned());
            view! {
                <ActionButton store label needs=Permission::Operate blocked=inactive_reason testid="node-drain" run=drain />
                <ActionButton store label="Restart gateway" needs=Permission::Operate blocked=inactive_reason testid="node-restart" run=restart />
                <ActionButton store label="Remove" needs=Permission::Operate class="danger" testid="node-remove" run=remove />
            }
        })}
    }
}
