//! Rolling back: an old content as a new version.

use super::View;
use crate::data::api;
use crate::data::navigation;
use crate::data::store::{Act, Ask, Store};
use crate::pure::{format, route};
use crate::ui::button::{Action, ask};
use gloo_net::http::Method;
use krakend_api::{Published, Role, VersionSummary};
use leptos::prelude::*;
use serde_json::json;
use std::sync::Arc;

/// Rolls back to the shown version, or, from the newest, to the last that served well.
#[component]
pub fn RollBack(store: Store, page: View) -> impl IntoView {
    let newest = move || page.versions.with(|v| v.first().cloned());
    let target = Memo::new(move |_| {
        let shown = page.shown.get()?;
        if newest().is_some_and(|n| n.number == shown.number) {
            let good = store.fleet.with(|fleet| {
                let fleet = fleet.value.as_ref().and_then(Option::as_ref);
                fleet.and_then(|fleet| fleet.roll_back_to)
            });
            let is_good = |v: &&VersionSummary| Some(v.number) == good;
            return page.versions.with(|v| v.iter().find(is_good).cloned());
        }
        Some(shown)
    });
    let label = Signal::derive(move || match target.get() {
        Some(to) => format!("Roll back to v{}", to.number),
        None => "Roll back".to_owned(),
    });
    let blocked = Signal::derive(move || {
        target
            .get()
            .is_none()
            .then(|| "No earlier version is known to work.".to_owned())
    });
    let run = move || {
        let (Some(to), Some(newest)) = (target.get_untracked(), newest()) else {
            return;
        };
        let fleet = store.fleet_name.get_untracked();
        let nodes = store.newest.with_untracked(|n| {
            let newest = n.value.as_ref().and_then(Option::as_ref);
            newest.map_or(0, |n| n.rollout.total)
        });
        let number = to.number;
        let message = format!("Roll back to v{number}");
        let body = json!({ "to": number, "message": message, "parent": newest.digest }).to_string();
        let act: Act = Arc::new(move || {
            let (fleet, body) = (fleet.clone(), body.clone());
            Box::pin(async move {
                let path = format!("/v1/fleets/{}/rollback", route::encode(&fleet));
                let answer = api::write(Method::POST, &path, Some(&body), &[]).await?;
                let published: Published = api::parse(&answer)?;
                navigation::go(store, "/configuration");
                Ok(match published.unchanged {
                    true => format!("v{} has the content of v{number}.", published.number),
                    false => format!("Rolled back to v{number} as v{}.", published.number),
                })
            })
        });
        ask(
            store,
            Ask {
                title: format!("Roll back to v{}?", to.number),
                consequence: vec![
                    (
                        format!(
                            "v{} is published again as v{} and goes to {} immediately.",
                            to.number,
                            newest.number + 1,
                            format::nodes(nodes)
                        ),
                        "No requests are lost. Versions in between are kept.".to_owned(),
                    ),
                    (
                        String::new(),
                        if to.message.is_empty() {
                            format!("v{} is by {}.", to.number, to.author)
                        } else {
                            format!(
                                "v{} is \u{201c}{}\u{201d} by {}.",
                                to.number, to.message, to.author
                            )
                        },
                    ),
                ],
                typed: None,
                safe: format!("Keep v{}", newest.number),
                danger: format!("Roll back to v{}", to.number),
                dangerous: true,
                run: act,
            },
        );
    };
    view! { <Action store label need=Role::Operator blocked testid="roll-back" run /> }
}
