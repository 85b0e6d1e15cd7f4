//! Publishing the draft.

use super::check::{Against, found};
use super::compare::{self, Changes};
use super::editor::Draft;
use crate::data::api;
use crate::data::navigation;
use crate::data::store::{Act, Ask, Remote, Store};
use crate::pure::{clock, format, policy, rollout, route, standing};
use crate::ui::button::{Action, act, ask_with};
use crate::ui::dialog::Dialog;
use gloo_net::http::Method;
use krakend_api::{ConfigurationDiff, Node, Published, Role};
use leptos::prelude::*;
use leptos::task::spawn_local;
use std::sync::Arc;
use wasm_bindgen::JsCast;

const MESSAGE: &str = "publish-message";
const MESSAGE_LIMIT: usize = 500;

/// Why, for the list of versions.
#[component]
pub fn Message(store: Store) -> impl IntoView {
    let goes = move || match store.of_fleet(|f| f.version.filter(|_| f.has_policy)) {
        Some(_) => format!(
            "Goes to {} in steps, by the fleet\u{2019}s policy.",
            concerned(store)
        ),
        None => format!(
            "Goes to {} immediately. Nodes whose gateway refuses it keep their current version.",
            concerned(store)
        ),
    };
    view! {
        <section class="cell">
            <label class="strong" for=MESSAGE>"Message"</label>
            <textarea class="message" id=MESSAGE data-testid="publish-message" rows="3" maxlength=MESSAGE_LIMIT placeholder="What changes, and why"></textarea>
            <p class="note">{goes}</p>
        </section>
    }
}

/// How many a publication goes to.
pub fn concerned(store: Store) -> String {
    let all = |n: &Remote<Vec<Node>>| rollout::on(n.value.as_deref().unwrap_or_default(), 0).1;
    format::nodes(store.nodes.with(all))
}

fn message() -> String {
    let field = web_sys::window()
        .and_then(|w| w.document())
        .and_then(|d| d.get_element_by_id(MESSAGE))
        .and_then(|e| e.dyn_into::<web_sys::HtmlTextAreaElement>().ok());
    field
        .map(|f| f.value().trim().to_owned())
        .unwrap_or_default()
}

/// The button; it works once the text has passed its check.
#[component]
pub fn Publish(store: Store, draft: Draft) -> impl IntoView {
    let blocked = Signal::derive(move || {
        let passes = draft
            .checked
            .with(|c| c.as_ref().map(|c| draft.text.with(|t| c.passes(t))));
        match passes {
            None => Some("Run the check first.".to_owned()),
            Some(false) => Some("Fix the errors, or check the changed text again.".to_owned()),
            Some(true) => None,
        }
    });
    let run = move || {
        spawn_local(async move {
            let diff = against_serving(store, draft).await;
            let removed = compare::removed(&store.fleet_name.get_untracked(), diff.as_ref()).await;
            let goes = goes(store).await;
            // The page may be gone by now.
            let Some(parent) = draft.parent.try_get_untracked() else {
                return;
            };
            let next = parent.map_or(1, |p| p.0 + 1);
            let frozen = untrack(|| store.of_fleet(|f| f.freeze.as_ref().map(policy::frozen)));
            let dangerous = removed.is_some() || frozen.is_some();
            // Only a staged rollout has a judge.
            let is_staged = untrack(|| store.of_fleet(|f| f.has_policy.then_some(()))).is_some();
            let declarable = diff
                .filter(|_| is_staged)
                .into_iter()
                .flat_map(|it| it.declarable);
            let choices: Vec<_> = declarable.map(|it| (it.expect, it.description)).collect();
            let hint = (!choices.is_empty()).then(|| {
                let rest = "The others roll the version back if clients notice them.";
                (
                    "Tick the changes that you intend.".to_owned(),
                    rest.to_owned(),
                )
            });
            let mut consequence = Vec::new();
            for line in [
                frozen,
                removed,
                Some(goes),
                untrack(|| replaced(store)),
                hint,
            ] {
                consequence.extend(line);
            }
            ask_with(
                store,
                Ask {
                    title: format!("Publish v{next}?"),
                    consequence,
                    typed: None,
                    safe: "Cancel".to_owned(),
                    danger: format!("Publish v{next}"),
                    dangerous,
                    run: publish(store, draft),
                },
                choices,
            );
        });
    };
    view! {
        <Action store label="Publish" need=Role::Operator class="primary" blocked testid="publish" run />
        <Stale store draft />
    }
}

/// What a publication touches, and how long it takes.
async fn goes(store: Store) -> (String, String) {
    let (nodes, fleet) = untrack(|| (concerned(store), store.fleet_name.get()));
    // A fleet's first version goes to all at once, whatever its policy.
    if untrack(|| store.of_fleet(|f| f.version)).is_some() {
        let answer = super::policy::read(store).await;
        let is_staged = untrack(|| store.of_fleet(|f| f.has_policy.then_some(()))).is_some();
        match answer.as_ref().map(policy::preview) {
            Ok(Some(preview)) => return preview,
            Err(failure) if is_staged => {
                let rest = format!("Its policy could not be read: {}", failure.text());
                return (format!("Goes to {nodes} of {fleet} in steps."), rest);
            }
            _ => {}
        }
    }
    (
        format!("Goes to {nodes} of {fleet} immediately."),
        "Each node starts a new gateway, then switches over. No requests are lost.".to_owned(),
    )
}

/// That a rollout under way ends with it.
pub fn replaced(store: Store) -> Option<(String, String)> {
    let subject = standing::subject(store.standing()?.under_way()?);
    Some((
        String::new(),
        format!("It takes the place of {subject}, which is still being rolled out."),
    ))
}

/// The draft against the version that the fleet serves, which after a failed rollout is not the newest.
async fn against_serving(store: Store, draft: Draft) -> Option<ConfigurationDiff> {
    let (parent, _) = draft.parent.get_untracked()?;
    let served = untrack(|| store.of_fleet(|f| f.completed_version));
    let parent = served.unwrap_or(parent);
    let fleet = store.fleet_name.get_untracked();
    let path = format!("/v1/fleets/{}/diff?from={parent}", route::encode(&fleet));
    let text = draft.text.get_untracked();
    let diff = api::write(Method::POST, &path, Some(&text), &[]).await;
    // Errors in the document are reported when it is published.
    diff.and_then(|answer| api::parse(&answer)).ok()
}

/// Somebody else published since the draft began: who, what, and the way on.
#[component]
fn Stale(store: Store, draft: Draft) -> impl IntoView {
    let open = RwSignal::new(false);
    Effect::new(move |_| open.set(draft.stale.with(Option::is_some)));
    let newer = move || {
        draft
            .stale
            .with(|p| p.as_ref().and_then(|p| p.current.clone()))
    };
    let number = Signal::derive(move || newer().map(|v| v.number));
    let keep = move |_| {
        open.set(false);
        draft.parent.set(newer().map(|v| (v.number, v.digest)));
        // With its new parent, should it be refused again.
        draft.write(store, draft.text.get_untracked());
        act(store, &publish(store, draft));
    };
    let body = move || {
        let (problem, newer) = (draft.stale.get()?, newer()?);
        let at = clock::parse(&newer.published_at);
        let when = at.map(|at| store.zone().moment(at, store.now_ms()));
        let name = format!("v{}", newer.number);
        Some(view! {
            <p><strong>{newer.author} " published " {name.clone()} ", " {when} "."</strong> " " {newer.message}</p>
            <Changes changes=problem.changes />
            <details><summary>"Line by line"</summary><pre class="quote">{problem.diff}</pre></details>
            <Against store draft parent=number />
            <div class="dialog-foot">
                <button type="button" class="button" autofocus on:click=move |_| open.set(false)>"Back to my draft"</button>
                <button type="button" class="button danger filled" data-testid="keep-mine" on:click=keep>"Publish mine on top of " {name}</button>
            </div>
        })
    };
    view! { <Dialog open title="A newer version exists" wide=true>{body}</Dialog> }
}

/// With the changes that were ticked as intended.
fn publish(store: Store, draft: Draft) -> Act {
    Arc::new(move || {
        let text = draft.text.get_untracked();
        let parent = draft.parent.get_untracked();
        let fleet = store.fleet_name.get_untracked();
        Box::pin(async move {
            let path = route::address(
                &format!("/v1/fleets/{}/versions", route::encode(&fleet)),
                &[
                    ("message", &message()),
                    ("expect", &store.ticked.get_untracked().join(",")),
                ],
            );
            let etag = parent.map(|(_, digest)| format!("\"{digest}\""));
            let header = match &etag {
                Some(etag) => ("If-Match", etag.as_str()),
                None => ("If-None-Match", "*"),
            };
            match api::write(Method::POST, &path, Some(&text), &[header]).await {
                Ok(answer) => {
                    let published: Published = api::parse(&answer)?;
                    draft.forget(store);
                    navigation::go(store, "/configuration");
                    Ok(match published.unchanged {
                        true => format!("v{} already has this content.", published.number),
                        false if published.rollout.is_some() => {
                            format!("v{} is published; its rollout begins.", published.number)
                        }
                        false => format!("v{} is published.", published.number),
                    })
                }
                Err(failure) => {
                    let problem = failure.problem().cloned().unwrap_or_default();
                    if problem.current.is_some() {
                        // Instead of the question whether to publish.
                        store.ask.set(None);
                        draft.stale.set(Some(problem));
                    } else if !problem.findings.is_empty() {
                        draft.checked.update(|c| {
                            if let Some(c) = c {
                                c.take(found(&problem));
                            }
                        });
                    }
                    Err(failure)
                }
            }
        })
    })
}
