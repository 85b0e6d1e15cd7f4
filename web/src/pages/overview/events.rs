//! The overview's list of the fleet's and the managers' recent events, newest first.

use crate::data::store::AppStore;
use crate::pure::{clock, event};
use crate::ui::cell;
use crate::ui::mark::MarkIcon;
use krakend_api::Event;
use leptos::prelude::*;

/// Enough events to fill a tall screen. Fewer are visible on a smaller one.
const MAX_EVENTS: usize = 24;

/// Lists the most recent events.
#[component]
pub fn EventsCell(store: AppStore) -> impl IntoView {
    view! {
        <section class="cell events" aria-labelledby="events-title">
            <div class="cell-head"><h2 id="events-title">"Events"</h2> <span class="grow"></span> <a href="/events">"All events"</a></div>
            {cell::remote(store.events, move |events: &Vec<Event>| list(store, events))}
        </section>
    }
}

fn list(store: AppStore, events: &[Event]) -> AnyView {
    let fleet = store.fleet_name.get();
    let events: Vec<_> = events
        .iter()
        .filter(|it| it.fleet.as_ref().is_none_or(|it| *it == fleet))
        .collect();
    if events.is_empty() {
        return view! { <p class="calm">"No events yet."</p> }.into_any();
    }
    let rows = events
        .iter()
        .take(MAX_EVENTS)
        .map(|e| row(store, e))
        .collect_view();
    view! { <ul class="rows event-rows" tabindex="0" aria-labelledby="events-title">{rows}</ul> }
        .into_any()
}

fn row(store: AppStore, event: &Event) -> impl IntoView + use<> {
    let at = clock::parse(&event.time);
    let time = move || at.map(|at| store.zone().format_event_time(at, store.now_ms()));
    let message = event.message.clone();
    view! {
        <li>
            <time title=at.map(clock::format_utc)>{time}</time>
            <MarkIcon mark=event::mark(event.kind) />
            <span title=message.clone()>{message.clone()}</span>
        </li>
    }
}
