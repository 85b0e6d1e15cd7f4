//! Events and the audit trail, newest first, with the details of one beside them.

mod details;
mod older;

use details::{Chain, ChainActions, Details};
use older::{Trail, read_on};

use crate::data::api::Failure;
use crate::data::browser;
use crate::data::navigation;
use crate::data::past;
use crate::data::resource;
use crate::data::store::{Remote, Store};
use crate::pure::event::{self, Mark};
use crate::pure::order::Ordered;
use crate::pure::trail::{self, Filter, Row, Tab};
use crate::pure::{clock, format, route};
use crate::ui::cell;
use crate::ui::control::{Choice, SearchField};
use crate::ui::frame::{Head, HeadTabs};
use crate::ui::mark::MarkIcon;
use crate::ui::reader::Reader;
use krakend_api::EventList;
use leptos::prelude::*;
use std::sync::Arc;

const PAGE: usize = 100;
const DAY_MS: i64 = 86_400_000;
/// The managers keep 5,000 events, whatever their age.
const ALL_DAYS: i64 = 36_500;
const TABS: [(&str, Tab); 3] = [
    ("", Tab::All),
    ("events", Tab::Events),
    ("audit", Tab::Audit),
];

/// What the parts of the page share.
#[derive(Clone, Copy)]
pub struct View {
    filter: Memo<Filter>,
    rows: Memo<Vec<Row>>,
    reader: Reader,
    shown: RwSignal<usize>,
    /// Index and position of the row whose details are open.
    open: RwSignal<Option<(u64, u32)>>,
    events: RwSignal<Remote<EventList>>,
    trail: Trail,
    chain: RwSignal<Chain>,
}

/// The page.
#[component]
pub fn Events(store: Store) -> impl IntoView {
    let events = past::events(store, ALL_DAYS, Arc::new(event::is_shown));
    let audit = || "/v1/audit?limit=500&consistency=stale".to_owned();
    let trail = Trail {
        newest: resource::live(store, audit),
        older: RwSignal::new(None),
    };
    let filter = Memo::new(move |_| {
        store.place.with(|p| Filter {
            tab: TABS
                .iter()
                .find(|(word, _)| p.get("tab").unwrap_or_default() == *word)
                .map_or(Tab::All, |(_, tab)| *tab),
            text: p.get("q").unwrap_or_default().to_lowercase(),
            kind: p.get("kind").map(str::to_owned),
            who: p.get("who").map(str::to_owned),
            since_ms: p
                .get("days")
                .and_then(|d| d.parse::<i64>().ok())
                .map(|days| store.now_ms() - days * DAY_MS),
        })
    });
    let reader = Reader::new();
    let found = Memo::new(move |_| {
        let records = trail.records();
        events.with(|e| {
            let events = e.value.as_ref().map(|e| e.events.as_slice());
            filter.with(|f| trail::rows(events.unwrap_or_default(), &records, f))
        })
    });
    // New rows come in above: not while somebody reads below.
    let rows = Memo::new(move |before: Option<&(Filter, Vec<Row>)>| {
        let (filter, mut rows) = (filter.get(), found.get());
        let key = |row: &Row| (row.index, row.position);
        let same = before.filter(|(of, _)| *of == filter && reader.is_busy());
        if let Some(first) = same.and_then(|(_, rows)| rows.first().map(key)) {
            rows.retain(|row| key(row) <= first);
        }
        (filter, rows)
    });
    let rows = Memo::new(move |_| rows.with(|(_, rows)| rows.clone()));
    let page = View {
        filter,
        rows,
        reader,
        shown: RwSignal::new(PAGE),
        open: RwSignal::new(None),
        events,
        trail,
        chain: RwSignal::new(None),
    };
    read_on(store, page);
    let tab_href = |word: &str| route::address("/events", &[("tab", word)]);
    let middle = move || {
        let tabs = vec![
            (tab_href(""), "All", None),
            (tab_href("events"), "Events", None),
            (tab_href("audit"), "Audit", None),
        ];
        let current = TABS
            .iter()
            .position(|(_, tab)| filter.with(|f| f.tab) == *tab)
            .unwrap_or(0);
        view! { <HeadTabs tabs current /> }
    };
    view! {
        <Head store title="Events and audit" middle=middle.into_any() actions=view! { <ChainActions store chain=page.chain /> }.into_any() />
        <Toolbar store page />
        <div class="events-page" class:with-details=move || page.open.get().is_some()>
            <List store page />
            <Details store page />
        </div>
    }
}

#[component]
fn Toolbar(store: Store, page: View) -> impl IntoView {
    let text = Signal::derive(move || page.filter.with(|f| f.text.clone()));
    let any = |word: &str| (String::new(), word.to_owned());
    let kinds: Vec<(String, String)> = std::iter::once(any("any"))
        .chain(
            trail::KINDS
                .iter()
                .map(|k| ((*k).to_owned(), (*k).to_owned())),
        )
        .collect();
    let people = Signal::derive(move || {
        page.trail.newest.with(|a| {
            let mut names: Vec<String> = a
                .value
                .iter()
                .flat_map(|a| a.records.iter().map(|r| r.actor.name.clone()))
                .collect();
            names.order_by(Ord::cmp);
            names.dedup();
            std::iter::once((String::new(), "anyone".to_owned()))
                .chain(names.into_iter().map(|n| (n.clone(), n)))
                .collect::<Vec<_>>()
        })
    });
    let days: Vec<(String, String)> = [
        ("", "any time"),
        ("1", "last day"),
        ("7", "last 7 days"),
        ("30", "last 30 days"),
    ]
    .map(|(v, w)| (v.to_owned(), w.to_owned()))
    .to_vec();
    let of = move |key: &'static str| {
        Signal::derive(move || {
            store
                .place
                .with(|p| p.get(key).unwrap_or_default().to_owned())
        })
    };
    view! {
        <div class="toolbar">
            <SearchField placeholder="Filter by text, node, person, index" text change=move |t: String| navigation::change(store, &[("q", &t)]) />
            <Choice label="Kind" choices=Signal::stored(kinds) chosen=of("kind") choose=move |k: String| navigation::change(store, &[("kind", &k)]) />
            <Choice label="Who" choices=people chosen=of("who") choose=move |w: String| navigation::change(store, &[("who", &w)]) />
            <Choice label="When" choices=Signal::stored(days) chosen=of("days") choose=move |d: String| navigation::change(store, &[("days", &d)]) />
            <span class="grow"></span>
            {move || if store.is_stale() || page.reader.is_busy() {
                view! { <span class="tag warn"><MarkIcon mark=Mark::Reconnecting /> "paused"</span> }
            } else {
                view! { <span class="tag"><MarkIcon mark=Mark::Live /> "live"</span> }
            }}
        </div>
    }
}

#[component]
fn List(store: Store, page: View) -> impl IntoView {
    let total = move || page.rows.with(Vec::len);
    let rows = move || {
        let shown = page.shown.get();
        page.rows
            .with(|rows| rows.iter().take(shown).cloned().collect::<Vec<_>>())
    };
    // The record of a write may come after its event.
    let key = |row: &Row| (row.index, row.position, row.record.is_some());
    view! {
        <div class="events-list">
            {move || unread(page).map(|why| view! { <div class="cell">{why}</div> })}
            <table class="table events-table" data-testid="events"
                on:pointerenter=move |_| page.reader.points(true) on:pointerleave=move |_| page.reader.points(false)
                on:focusin=move |_| page.reader.focuses(true) on:focusout=move |_| page.reader.focuses(false)>
                <thead><tr><th class="c-time" scope="col">{format!("Time, {}", browser::zone_name())}</th><th scope="col">"Event"</th><th class="c-kind" scope="col">"Kind"</th><th class="c-by" scope="col">"By"</th><th class="number c-index" scope="col">"Log index"</th></tr></thead>
                <tbody><For each=rows key let(found)>{row(store, page, &found)}</For></tbody>
            </table>
            <p class="cell more-rows">{move || {
                let (shown, all) = (page.shown.get(), total());
                let more = if page.trail.rest().is_some() { " or more" } else { "" };
                match all {
                    0 if unread(page).is_some() => String::new(),
                    0 => "No matching events.".to_owned(),
                    all => format!("{}{more} matching events ", format::of(shown.min(all) as u64, all as u64)),
                }
            }}
            {move || (total() > page.shown.get()).then(|| view! { <button type="button" class="link" data-testid="load-older" on:click=move |_| page.shown.update(|s| *s += PAGE)>"Load older"</button> })}</p>
        </div>
    }
}

/// What stands in the place of a list that could not be read, or is not there yet.
fn unread(page: View) -> Option<AnyView> {
    let state = |lost: bool, failure: Option<&Failure>| lost.then(|| cell::missing(failure));
    if page.filter.with(|f| f.tab) == Tab::Audit {
        page.trail
            .newest
            .with(|a| state(a.value.is_none(), a.failure.as_ref()))
    } else {
        page.events
            .with(|e| state(e.value.is_none(), e.failure.as_ref()))
    }
}

fn row(store: Store, page: View, row: &Row) -> impl IntoView + use<> {
    let key = (row.index, row.position);
    let now = store.now_ms();
    let zone = store.zone();
    let today = zone.day(row.at_ms, now) == zone.day(now, now);
    let time = if today {
        format!(
            "{}.{:03}",
            zone.seconds(row.at_ms),
            row.at_ms.rem_euclid(1000)
        )
    } else {
        zone.moment(row.at_ms, now)
    };
    let toggle = move |_| {
        page.open
            .update(|o| *o = if *o == Some(key) { None } else { Some(key) })
    };
    let audited = row.record.is_some();
    view! {
        <tr class:selected=move || page.open.get() == Some(key) data-testid="event-row">
            <td class="c-time"><time title=clock::utc(row.at_ms)>{time}</time></td>
            <td class="wide"><MarkIcon mark=row.mark /> <button type="button" class="row-link" aria-expanded=move || (page.open.get() == Some(key)).to_string() on:click=toggle>{row.text.clone()}</button></td>
            <td class="c-kind">{row.kind}</td>
            <td class="c-by" class:strong=audited>{row.by.clone()}</td>
            <td class="number c-index">{format::integer(row.index)}</td>
        </tr>
    }
}
