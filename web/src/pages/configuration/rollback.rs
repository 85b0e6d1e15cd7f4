//! Rolling back: an old content as a new version.

use super::{View, publish};
use crate::data::api;
use crate::data::navigation;
use crate::data::store::{Act, Ask, Store};
use crate::pure::route;
use crate::ui::button::{Action, ask};
use gloo_net::http::Method;
use krakend_api::{Published, Role, RolloutPhase, VersionSummary};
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
        let now = untrack(|| store.standing()).unwrap_or_default();
        let nodes = untrack(|| publish::concerned(store));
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
        let again = format!("v{number} is published again as v{}", newest.number + 1);
        let kept = "No requests are lost. Versions in between are kept.";
        let (bold, rest) = match to.rollout_phase {
            Some(phase) if phase != RolloutPhase::Complete => (
                again + ", like any new version.",
                "Its rollout never completed, so the fleet\u{2019}s policy applies, and content that failed is refused.",
            ),
            _ if now.failed.is_some() && now.version == number => {
                (again + ".", "The nodes serve it already.")
            }
            _ => (format!("{again} and goes to {nodes} immediately."), kept),
        };
        let about = match to.message.as_str() {
            "" => format!("v{number} is by {}.", to.author),
            message => format!("v{number} is \u{201c}{message}\u{201d} by {}.", to.author),
        };
        let mut consequence = vec![(bold, rest.to_owned()), (String::new(), about)];
        consequence.extend(untrack(|| publish::replaced(store)));
        ask(
            store,
            Ask {
                title: format!("Roll back to v{}?", to.number),
                consequence,
                typed: None,
                safe: match now.failed {
                    Some(_) => "Cancel".to_owned(),
                    None => format!("Keep v{}", newest.number),
                },
                danger: format!("Roll back to v{}", to.number),
                dangerous: true,
                run: act,
            },
        );
    };
    view! { <Action store label need=Role::Operator blocked testid="roll-back" run /> }
}
