//! The sentence, and what wants an operator.

use crate::data::api::Failure;
use crate::data::store::{Remote, Store};
use crate::pure::attention;
use crate::pure::format;
use crate::pure::verdict::{Facts, Tone, Verdict};
use crate::ui::cell;
use crate::ui::icon::{Icon, IconView};
use crate::ui::mark::MarkIcon;
use leptos::prelude::*;

/// As many as there is room for beside the sentence: a new alarm pushes nothing down.
const SHOWN: usize = 3;

/// State and consequence.
#[component]
pub fn VerdictCell(store: Store) -> impl IntoView {
    let verdict = Memo::new(move |_| judge(store));
    view! {
        <section class="cell verdict-cell" class:bad=move || verdict.get().is_some_and(|v| v.tone == Tone::Bad) aria-live="polite">
            {move || match verdict.get() {
                None => cell::missing(absent(store.status).or(absent(store.nodes)).flatten().as_ref()),
                Some(verdict) => {
                    let lines = verdict.lines.into_iter().map(|line| view! { <p>{linked(store, &line)}</p> }).collect_view();
                    view! {
                        <MarkIcon mark=verdict.mark />
                        <div>
                            <h2 data-testid="verdict">{verdict.title}</h2>
                            {lines}
                        </div>
                    }
                    .into_any()
                }
            }}
        </section>
    }
}

/// Without the figures behind it, for which there is no room.
fn short(detail: &str) -> String {
    detail.split(" (").next().unwrap_or_default().to_owned()
}

/// The sentence, with each node that it names as a link.
fn linked(store: Store, line: &str) -> AnyView {
    store.nodes.with_untracked(|nodes| {
        let nodes = nodes.value.as_deref().unwrap_or_default();
        let words = line.split_inclusive(' ').map(|word| {
            let name = word.trim_end_matches([' ', ',', '.', ':']);
            let rest = word[name.len()..].to_owned();
            match nodes.iter().find(|n| n.name == name) {
                Some(n) => view! { <a href=format!("/nodes/{}", n.id)>{n.name.clone()}</a> {rest} }
                    .into_any(),
                None => word.to_owned().into_any(),
            }
        });
        words.collect_view().into_any()
    })
}

fn judge(store: Store) -> Option<Verdict> {
    let standing = store.standing();
    let requests_per_s = store.now.get().requests_per_s;
    let fleet = store.fleet_name.get();
    store.status.with(|status| {
        store.nodes.with(|nodes| {
            Some(Verdict::of(&Facts {
                fleet: &fleet,
                status: status.value.as_ref()?,
                nodes: nodes.value.as_ref()?,
                requests_per_s,
                standing,
                now_ms: store.clock_ms.get(),
                zone: store.zone(),
            }))
        })
    })
}

/// What wants an operator.
#[component]
pub fn AttentionCell(store: Store) -> impl IntoView {
    let items = Memo::new(move |_| collect(store));
    let all = RwSignal::new(false);
    let more = move || {
        let more = items.with(Vec::len).saturating_sub(SHOWN);
        let word = match all.get() {
            true => "Show less".to_owned(),
            false => format!("Show {} more", format::integer(more as u64)),
        };
        (more > 0).then(|| view! { <button type="button" class="link" data-testid="more-attention" on:click=move |_| all.update(|a| *a = !*a)>{word}</button> })
    };
    view! {
        <section class="cell attention" aria-labelledby="attention-title">
            <h2 id="attention-title">
                "Needs attention"
                <span class="count">{move || Some(items.with(Vec::len)).filter(|n| *n > 0).map(|n| format::integer(n as u64))}</span>
                {more}
            </h2>
            {move || {
                let mut list = items.get();
                if list.is_empty() {
                    return match unread(store) {
                        Some(failure) => cell::missing(failure.as_ref()),
                        None => view! { <p class="calm">"All clear"</p> }.into_any(),
                    };
                }
                if !all.get() {
                    list.truncate(SHOWN);
                }
                let rows = list.into_iter().map(|item| view! {
                    <li>
                        <a href=item.href>
                            <MarkIcon mark=item.mark />
                            <strong>{item.title}</strong>
                            <span title=item.detail.clone()>{short(&item.detail)}</span>
                            <IconView icon=Icon::Right />
                        </a>
                    </li>
                }).collect_view();
                view! { <ul>{rows}</ul> }.into_any()
            }}
        </section>
    }
}

/// Whether something that could want an operator was never read, and why.
fn unread(store: Store) -> Option<Option<Failure>> {
    let parts = [
        absent(store.status),
        absent(store.managers),
        absent(store.nodes),
        absent(store.newest),
        absent(store.license),
    ];
    parts.into_iter().flatten().reduce(Option::or)
}

fn absent<T: Send + Sync + 'static>(part: RwSignal<Remote<T>>) -> Option<Option<Failure>> {
    part.with(|p| p.value.is_none().then(|| p.failure.clone()))
}

fn collect(store: Store) -> Vec<attention::Item> {
    let (status, managers, nodes) = (store.status.get(), store.managers.get(), store.nodes.get());
    let (standing, license) = (store.standing(), store.license.get());
    attention::items(&attention::Facts {
        fleet: &store.fleet_name.get(),
        status: status.value.as_ref(),
        managers: managers.value.as_deref().unwrap_or_default(),
        nodes: nodes.value.as_deref().unwrap_or_default(),
        standing: standing.as_ref(),
        license: license.value.as_ref(),
        now_ms: store.clock_ms.get(),
        zone: store.zone(),
    })
}
