//! The newest log lines of the node process and its gateway.

use super::NodePageState;
use crate::data::store::{AppStore, RemoteData};
use crate::pure::clock;
use crate::pure::event::StatusMark;
use crate::ui::cell;
use crate::ui::control::{Dropdown, SearchField};
use crate::ui::mark::MarkIcon;
use krakend_api::{NodeLog, NodeLogLine};
use leptos::html::Div;
use leptos::prelude::*;

const LEVELS: [&str; 4] = ["ERROR", "WARN", "INFO", "DEBUG"];

/// Tails the node's log until the user pauses it.
#[component]
pub fn LogCell(store: AppStore, page: NodePageState) -> impl IntoView {
    let is_following = RwSignal::new(true);
    let level = RwSignal::new("INFO".to_owned());
    // A copy of the log that is not updated while paused.
    let displayed = RwSignal::new(RemoteData::<NodeLog>::default());
    Effect::new(move |_| {
        let new = page.log.get();
        if is_following.get() && (new.value.is_some() || new.failure.is_some()) {
            displayed.set(new);
        }
    });
    let container = NodeRef::<Div>::new();
    Effect::new(move |_| {
        displayed.track();
        if let Some(element) = container.get()
            && is_following.get()
        {
            element.set_scroll_top(element.scroll_height());
        }
    });
    let choices: Vec<(String, String)> = [
        ("ERROR", "error"),
        ("WARN", "warn and above"),
        ("INFO", "info and above"),
        ("DEBUG", "all"),
    ]
    .map(|(v, w)| (v.to_owned(), w.to_owned()))
    .to_vec();
    view! {
        <section class="cell log-cell" aria-labelledby="log-title">
            <div class="cell-head">
                <h2 id="log-title">"Gateway log"</h2>
                {move || (is_following.get() && page.log.with(|log| log.value.is_some() && log.failure.is_none())).then(|| view! { <span class="tag"><MarkIcon mark=StatusMark::Live /> "live"</span> })}
                <span class="grow"></span>
                <Dropdown label="Level" choices=Signal::stored(choices) chosen=level choose=move |l| level.set(l) />
                <button type="button" class="link" on:click=move |_| is_following.update(|f| *f = !*f)>{move || if is_following.get() { "Pause" } else { "Resume" }}</button>
            </div>
            <SearchField placeholder="Search the log" text=page.log_search change=move |text| page.log_search.set(text) />
            <div class="log" node_ref=container tabindex="0" role="log" aria-label="Log lines">
                {cell::remote(displayed, move |log: &NodeLog| lines(store, log, &level.get(), &page.log_search.get()))}
            </div>
        </section>
    }
}

fn lines(store: AppStore, log: &NodeLog, level: &str, search: &str) -> AnyView {
    let search = search.trim().to_ascii_lowercase();
    let rank = |l: &str| LEVELS.iter().position(|known| *known == l).unwrap_or(2);
    let max_rank = rank(level);
    let matching: Vec<&NodeLogLine> = log
        .lines
        .iter()
        .filter(|l| rank(&l.level) <= max_rank && l.message.to_ascii_lowercase().contains(&search))
        .collect();
    if matching.is_empty() {
        let text = if search.is_empty() {
            "No log lines at this level."
        } else {
            "No log line at this level contains this text."
        };
        return view! { <p class="calm">{text}</p> }.into_any();
    }
    matching
        .into_iter()
        .map(|line| {
            let at = clock::parse(&line.time);
            let time = at.map_or_else(|| line.time.clone(), |at| format!("{}.{:03}", store.zone().format_hms(at), at.rem_euclid(1000)));
            let class = format!("level {}", line.level.to_ascii_lowercase());
            view! {
                <p class="log-line"><time title=at.map(clock::format_utc)>{time}</time> <b class=class>{line.level.clone()}</b> <span>{line.source.clone()} ": " {line.message.clone()}</span></p>
            }
        })
        .collect_view()
        .into_any()
}
