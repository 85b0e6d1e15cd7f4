//! A staged rollout: a column a batch, a row a node, new against old below.

use super::View;
use crate::data::store::{Act, Ask, Store};
use crate::data::{api, resource};
use crate::pure::event::Mark;
use crate::pure::steering::{self, Offer};
use crate::pure::track::{self, Column, Line, Plan, Row};
use crate::pure::{clock, standing};
use crate::ui::button::{Action, act, ask_with};
use crate::ui::cell;
use crate::ui::mark::MarkIcon;
use gloo_net::http::Method;
use krakend_api::{Role, RolloutChange, RolloutList, RolloutSummary};
use leptos::prelude::*;
use std::sync::Arc;

/// A restart or an engine change that is over stays in sight this long.
const LINGERS_MS: i64 = 3_600_000;

/// The rollout that the page shows: beside the newest version the fleet's own, else that of the version.
pub fn shown(store: Store, page: View) -> Memo<Option<RolloutSummary>> {
    let present = move || {
        let number = page.shown.with(|s| s.as_ref().map(|s| s.number))?;
        let (it, newest) = store.of_fleet(|f| Some((f.rollout.clone()?, f.version?)))?;
        let ended = it.ended_at.as_deref().and_then(clock::parse);
        let recent = ended.is_none_or(|at| store.now_ms() - at < LINGERS_MS);
        let beside = it.change != RolloutChange::Version && number == newest && recent;
        (beside || standing::is_of(&it, number)).then_some(it)
    };
    let staged = move || {
        page.shown
            .with(|s| s.as_ref().and_then(|s| s.rollout_phase.map(|_| s.number)))
    };
    let past = resource::live::<RolloutList>(store, move || match (staged(), present()) {
        (Some(_), None) => store.fleet_path("rollouts?consistency=stale&limit=50"),
        _ => String::new(),
    });
    Memo::new(move |_| {
        present().or_else(|| {
            let number = staged()?;
            past.with(|p| {
                let mut all = p.value.as_ref()?.rollouts.iter();
                all.find(|it| standing::is_of(it, number)).cloned()
            })
        })
    })
}

/// The track, while there is a rollout to show.
pub fn track(store: Store, rollout: Memo<Option<RolloutSummary>>) -> AnyView {
    let of = move |text: &dyn Fn(&RolloutSummary) -> String| {
        rollout.with(|it| it.as_ref().map(text).unwrap_or_default())
    };
    let plan = resource::live::<Plan>(store, move || {
        of(&|it| store.fleet_path(&format!("rollouts/{}?consistency=stale", it.id)))
    });
    let counts = move |it: &RolloutSummary| {
        plan.with(|p| p.value.as_ref().map(|p| p.counts(it.phase)))
            .unwrap_or_default()
    };
    // Buttons are made anew only when others are offered, so that they keep the focus.
    let offered = Memo::new(move |_| {
        of(&|it| {
            let offers = it.actions.iter().map(|a| steering::offer(it, *a));
            offers.map(|offer| offer.label).collect()
        })
    });
    let buttons = move || {
        // A memo that nobody reads never runs.
        offered.with(|_| ());
        let it = rollout.get_untracked();
        let all = it.iter().flat_map(|it| {
            let offers = it.actions.iter().map(|a| steering::offer(it, *a));
            offers.map(|offer| button(store, rollout, &offer))
        });
        all.collect::<Vec<_>>().into_any()
    };
    let body = move || {
        let (it, now_ms) = (rollout.get(), store.clock_ms.get());
        plan.with(|plan| match (&it, &plan.value) {
            (Some(it), Some(plan)) => body(it, plan, now_ms),
            _ => cell::missing(plan.failure.as_ref()),
        })
    };
    view! {
        <section class="cell publishing staged" aria-labelledby="publishing-title" data-testid="track">
            <div class="cell-head">
                <h2 id="publishing-title" data-testid="track-title">{move || of(&standing::title)}</h2>
                <span class="context grow">{move || of(&counts)}</span>
                <span class="context">{move || of(&|it| track::time(it, store.clock_ms.get()))}</span>
                <div class="steering">{buttons}</div>
            </div>
            {body}
        </section>
    }
    .into_any()
}

fn button(store: Store, rollout: Memo<Option<RolloutSummary>>, offer: &Offer) -> AnyView {
    let verb = offer.verb;
    let run = move || {
        let Some(it) = rollout.get_untracked() else {
            return;
        };
        let mut offers = it.actions.iter().map(|a| steering::offer(&it, *a));
        let Some(offer) = offers.find(|offer| offer.verb == verb) else {
            return;
        };
        let path = untrack(|| store.fleet_path(&format!("rollouts/{}/{verb}", it.id)));
        let can_accept = it.reason.as_ref().is_some_and(|it| it.expect.is_some());
        let accept = (String::from("accept"), "The finding is intended".to_owned());
        let choices = Vec::from_iter((verb == "retry" && can_accept).then_some(accept));
        let run: Act = Arc::new(move || {
            let accepts = store
                .ticked
                .with_untracked(|it| verb == "retry" && !it.is_empty());
            let path = path.clone() + if accepts { "?accept=true" } else { "" };
            api::change(Method::POST, path, None, offer.done.clone())()
        });
        let Some([title, bold, rest]) = offer.question else {
            return act(store, &run);
        };
        let question = Ask {
            title,
            consequence: vec![(bold, rest)],
            typed: None,
            safe: "Cancel".to_owned(),
            danger: offer.label.to_owned(),
            dangerous: verb != "approve",
            run,
        };
        ask_with(store, question, choices);
    };
    let class = match verb {
        "abort" => "small danger",
        _ => "small",
    };
    view! { <Action store label=offer.label need=Role::Operator class testid=verb run /> }
        .into_any()
}

fn body(rollout: &RolloutSummary, plan: &Plan, now_ms: i64) -> AnyView {
    let mark = match (standing::phase(rollout.phase).0, &rollout.reason) {
        // Something was found after it was complete.
        (Mark::Applied, Some(_)) => Mark::Unreachable,
        (mark, _) => mark,
    };
    let mut sentence = track::sentence(&rollout.message);
    for note in &rollout.notes {
        sentence = sentence + " " + &track::sentence(&note.message);
    }
    if let Some(why) = &plan.urgent {
        sentence += &format!(" Canary and freeze were skipped: {why}");
    }
    let columns = plan.columns(rollout.phase, now_ms).into_iter();
    let columns: Vec<_> = columns.map(column).collect();
    let lines: Vec<_> = plan.lines(rollout).into_iter().map(line).collect();
    view! {
        <p class="sentence" data-testid="track-sentence"><MarkIcon mark /> <span>{sentence}</span></p>
        <div class="batches">{columns}</div>
        <div class="compared" data-testid="compared">{lines}</div>
    }
    .into_any()
}

fn column(column: Column) -> AnyView {
    let rows: Vec<_> = column.rows.into_iter().map(row).collect();
    view! {
        <div data-testid="batch">
            {super::progress::bar(column.done)}
            <h3>{column.title} <span class="context">{column.note}</span></h3>
            <ul class="publish-nodes">{rows}</ul>
            <p class="context">{column.more}</p>
        </div>
    }
    .into_any()
}

fn row(row: Row) -> AnyView {
    // The tick says it to the eye.
    let class = match (row.mark, row.word.as_str()) {
        (_, "applied") => "reader",
        (Mark::Refused, _) => "word bad",
        (_, word) if word.contains(',') => "word long",
        _ => "word",
    };
    let title = row.refusal.unwrap_or_else(|| row.name.clone());
    view! {
        <li title=title>
            <MarkIcon mark=row.mark />
            <a href=format!("/nodes/{}", row.id)><bdi>{row.name}</bdi></a>
            <span class=class>{row.word}</span>
            <time>{row.time}</time>
        </li>
    }
    .into_any()
}

fn line(line: Line) -> AnyView {
    let figure = |[name, new, rest]: [String; 3]| {
        view! { <span>{name + " "} <b>{new + " "}</b> {rest}</span> }.into_any()
    };
    let figures: Vec<_> = line.figures.into_iter().map(figure).collect();
    view! { <p><strong>{line.title}</strong> {figures}</p> }.into_any()
}
