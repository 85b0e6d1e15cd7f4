//! The newest version and how far the nodes are with it.

use crate::data::store::{Newest, Store};
use crate::pages::configuration::verification;
use crate::pure::{clock, format, rollout};
use crate::ui::cell;
use crate::ui::command::Command;
use krakend_api::RolloutProgress;
use leptos::prelude::*;

/// Nodes drawn one by one; beyond, in proportion.
const BOXES: u32 = 24;
const WIDTH: f64 = 320.0;

/// Publishing while it runs, else the configuration.
#[component]
pub fn ConfigurationCell(store: Store) -> impl IntoView {
    let title = move || {
        let going = store.standing().and_then(|now| now.headline());
        going.map_or_else(|| "Configuration".to_owned(), |(_, what)| what)
    };
    view! {
        <section class="cell" aria-labelledby="configuration-title">
            <div class="cell-head"><h2 id="configuration-title">{title}</h2> <span class="grow"></span> <a href="/configuration">"Open"</a></div>
            {cell::remote(store.newest, move |newest: &Option<Newest>| match newest {
                Some(newest) => version(store, newest).into_any(),
                None => nothing().into_any(),
            })}
        </section>
    }
}

fn nothing() -> impl IntoView {
    view! {
        <p class="text">"No version published yet. Nodes answer 503 until then. " <a href="/configuration/editor">"Publish the first version"</a> " here, or from the command line:"</p>
        <Command text="krakend-cluster-manager config publish krakend.json" />
    }
}

fn version(store: Store, newest: &Newest) -> impl IntoView + use<> {
    let now = store.standing().unwrap_or_default();
    let (progress, running) = (now.reached(), now.headline().is_some());
    let began = now
        .under_way()
        .map_or(&newest.published_at, |it| &it.started_at);
    let began = clock::parse(began);
    let published = clock::parse(&newest.published_at);
    let (number, unit) = if running {
        (
            format::integer(progress.applied.into()),
            format!("of {} updated", format::nodes(progress.total)),
        )
    } else {
        let on = if progress.total == 0 {
            "no nodes yet".to_owned()
        } else {
            format!(
                "on {} of {}",
                format::integer(progress.applied.into()),
                format::nodes(progress.total)
            )
        };
        (format!("v{}", now.version), on)
    };
    let took = progress.took_ms.filter(|_| !running);
    let time = move || match (took, began) {
        (Some(ms), _) => format!("took {}", format::took(ms)),
        (None, Some(at)) if running => format::duration(store.clock_ms.get() - at),
        _ => String::new(),
    };
    let when = move || published.map(|at| store.zone().moment(at, store.clock_ms.get()));
    let message = if newest.message.is_empty() {
        "no message".to_owned()
    } else {
        newest.message.clone()
    };
    let digest = newest.digest.get(..12).unwrap_or(&newest.digest).to_owned();
    // What follows is of the newest version, so it is named where the nodes serve another.
    let (about, shown) = match now.failed {
        Some(failed) => (format!("v{failed}, rolled back"), now.version),
        None => ("Message".to_owned(), newest.number),
    };
    view! {
        <p class="leading">
            <strong><a class="title-link" href=format!("/configuration/{shown}")>{number}</a></strong>
            <span class="unit">{unit}</span>
            <span class="grow"></span>
            <span class="beside">{time}</span>
        </p>
        {track(&progress)}
        <dl class="pairs">
            <div><dt>{about}</dt><dd>{message}</dd></div>
            <div><dt>"Published"</dt><dd>{when} " by " {newest.author.clone()}</dd></div>
            {if running { verification(store, newest.number).into_any() } else if now.failed.is_some() { ().into_any() } else {
                view! { <div><dt>"Digest"</dt><dd><code title=newest.digest.clone()>{digest}</code></dd></div> }.into_any()
            }}
        </dl>
    }
}

/// One box a node: applied, refused, pending.
fn track(progress: &RolloutProgress) -> impl IntoView + use<> {
    let total = progress.total.max(1);
    let label = rollout::parts_text(progress);
    let class_of = |at: u32| match at {
        at if at < progress.applied => "box applied",
        at if at < progress.applied + progress.refused => "box refused",
        _ => "box pending",
    };
    let boxes = total.min(BOXES);
    let step = WIDTH / f64::from(boxes);
    let rects = (0..boxes)
        .map(|i| {
            let class = class_of(i * total / boxes);
            view! { <rect class=class x=f64::from(i) * step + 0.5 y="0.5" width=(step - 4.0).max(2.0) height="7" rx="2" /> }
        })
        .collect_view();
    view! { <svg class="track" viewBox="0 0 320 8" preserveAspectRatio="none" role="img" aria-label=label>{rects}</svg> }
}
