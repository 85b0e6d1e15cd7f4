//! The events page: events and the audit trail, newest first, next to the details of the selected row.

mod audit_pagination;
mod details;

use audit_pagination::{LoadedAuditTrail, load_more_on_demand};
use details::{AuditActions, AuditChainResult, EventDetails};

use crate::data::api::RequestError;
use crate::data::browser;
use crate::data::event_history;
use crate::data::navigation;
use crate::data::resource;
use crate::data::store::{AppStore, RemoteData};
use crate::pure::activity_log::{self, ActivityLogFilter, ActivityLogRow, ActivityLogTab};
use crate::pure::event::{self, StatusMark};
use crate::pure::sort::SortExt;
use crate::pure::{clock, format, route};
use crate::ui::cell;
use crate::ui::control::{Dropdown, SearchField};
use crate::ui::interaction::HoverFocusTracker;
use crate::ui::layout::{HeaderTabs, PageHeader};
use crate::ui::mark::MarkIcon;
use krakend_api::EventList;
use leptos::prelude::*;
use std::sync::Arc;

const PAGE_SIZE: usize = 100;
const DAY_MS: i64 = 86_400_000;
/// Effectively no age limit, because the managers retain 5,000 events regardless of their age.
const ALL_DAYS: i64 = 36_500;
const TABS: [(&str, ActivityLogTab); 3] = [
    ("", ActivityLogTab::All),
    ("events", ActivityLogTab::Events),
    ("audit", ActivityLogTab::Audit),
];

/// The state that the components of the events page share.
#[derive(Clone, Copy)]
pub struct EventsPageState {
    filter: Memo<ActivityLogFilter>,
    rows: Memo<Vec<ActivityLogRow>>,
    interaction: HoverFocusTracker,
    row_limit: RwSignal<usize>,
    /// The log index and position of the row whose details are open.
    open: RwSignal<Option<(u64, u32)>>,
    events: RwSignal<RemoteData<EventList>>,
    trail: LoadedAuditTrail,
    chain: RwSignal<AuditChainResult>,
}

/// The page that lists events and audit records.
#[component]
pub fn EventsPage(store: AppStore) -> impl IntoView {
    let events = event_history::events(store, ALL_DAYS, Arc::new(event::is_visible));
    let filter = Memo::new(move |_| {
        store.location.with(|p| ActivityLogFilter {
            tab: TABS
                .iter()
                .find(|(name, _)| p.get("tab").unwrap_or_default() == *name)
                .map_or(ActivityLogTab::All, |(_, tab)| *tab),
            text: p.get("q").unwrap_or_default().to_lowercase(),
            kind: p.get("kind").map(str::to_owned),
            actor: p.get("who").map(str::to_owned),
            since_ms: p
                .get("days")
                .and_then(|d| d.parse::<i64>().ok())
                .map(|days| store.now_ms() - days * DAY_MS),
        })
    });
    let audit = move || {
        let trails = filter.with(|filter| filter.tab.trails());
        format!("/v1/audit?trail={trails}&limit=500&consistency=stale")
    };
    let trail = LoadedAuditTrail {
        newest: resource::polled_with(store, krakend_api::Permission::Audit, audit),
        older: RwSignal::new(None),
    };
    let interaction = HoverFocusTracker::new();
    let matching = Memo::new(move |_| {
        let records = trail.records();
        events.with(|e| {
            let events = e.value.as_ref().map(|e| e.events.as_slice());
            filter.with(|f| activity_log::rows(events.unwrap_or_default(), &records, f))
        })
    });
    // New rows are inserted at the top. Hold them back while the user interacts with the table, so that the rows do not shift.
    let rows = Memo::new(
        move |previous: Option<&(ActivityLogFilter, Vec<ActivityLogRow>)>| {
            let (filter, mut rows) = (filter.get(), matching.get());
            let key = |row: &ActivityLogRow| (row.index, row.position);
            let same = previous.filter(|(previous_filter, _)| {
                *previous_filter == filter && interaction.is_active()
            });
            if let Some(first) = same.and_then(|(_, rows)| rows.first().map(key)) {
                rows.retain(|row| key(row) <= first);
            }
            (filter, rows)
        },
    );
    let rows = Memo::new(move |_| rows.with(|(_, rows)| rows.clone()));
    let page = EventsPageState {
        filter,
        rows,
        interaction,
        row_limit: RwSignal::new(PAGE_SIZE),
        open: RwSignal::new(None),
        events,
        trail,
        chain: RwSignal::new(None),
    };
    load_more_on_demand(store, page);
    let tab_href = |name: &str| route::build_url("/events", &[("tab", name)]);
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
        view! { <HeaderTabs tabs current /> }
    };
    view! {
        <PageHeader store title="Events and audit" middle=middle.into_any() actions=view! { <AuditActions store chain=page.chain /> }.into_any() />
        <EventsToolbar store page />
        <div class="events-page" class:with-details=move || page.open.get().is_some()>
            <EventTable store page />
            <EventDetails store page />
        </div>
    }
}

#[component]
fn EventsToolbar(store: AppStore, page: EventsPageState) -> impl IntoView {
    let text = Signal::derive(move || page.filter.with(|f| f.text.clone()));
    let any = |name: &str| (String::new(), name.to_owned());
    let kinds: Vec<(String, String)> = std::iter::once(any("any"))
        .chain(
            activity_log::KINDS
                .iter()
                .map(|k| ((*k).to_owned(), (*k).to_owned())),
        )
        .collect();
    let actors = Signal::derive(move || {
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
    let query_param = move |key: &'static str| {
        Signal::derive(move || {
            store
                .location
                .with(|p| p.get(key).unwrap_or_default().to_owned())
        })
    };
    view! {
        <div class="toolbar">
            <SearchField placeholder="Filter by text, node, person, index" text change=move |t: String| navigation::update_query(store, &[("q", &t)]) />
            <Dropdown label="Kind" choices=Signal::stored(kinds) chosen=query_param("kind") choose=move |k: String| navigation::update_query(store, &[("kind", &k)]) />
            <Dropdown label="Who" choices=actors chosen=query_param("who") choose=move |w: String| navigation::update_query(store, &[("who", &w)]) />
            <Dropdown label="When" choices=Signal::stored(days) chosen=query_param("days") choose=move |d: String| navigation::update_query(store, &[("days", &d)]) />
            <span class="grow"></span>
            {move || if store.is_stale() || page.interaction.is_active() {
                view! { <span class="tag warn"><MarkIcon mark=StatusMark::Reconnecting /> "paused"</span> }
            } else {
                view! { <span class="tag"><MarkIcon mark=StatusMark::Live /> "live"</span> }
            }}
        </div>
    }
}

#[component]
fn EventTable(store: AppStore, page: EventsPageState) -> impl IntoView {
    let total = move || page.rows.with(Vec::len);
    let rows = move || {
        let row_limit = page.row_limit.get();
        page.rows
            .with(|rows| rows.iter().take(row_limit).cloned().collect::<Vec<_>>())
    };
    // A write's audit record may arrive after its event. The key then changes, so that the row is rendered again.
    let key = |row: &ActivityLogRow| (row.index, row.position, row.record.is_some());
    view! {
        <div class="events-list">
            {move || loading_placeholder(page).map(|placeholder| view! { <div class="cell">{placeholder}</div> })}
            <table class="table events-table" data-testid="events"
                on:pointerenter=move |_| page.interaction.set_hovered(true) on:pointerleave=move |_| page.interaction.set_hovered(false)
                on:focusin=move |_| page.interaction.set_focused(true) on:focusout=move |_| page.interaction.set_focused(false)>
                <thead><tr><th class="c-time" scope="col">{format!("Time, {}", browser::zone_name())}</th><th scope="col">"Event"</th><th class="hide-phone" scope="col">"Fleet"</th><th class="c-kind" scope="col">"Kind"</th><th class="c-by" scope="col">"By"</th><th class="number c-index" scope="col">"Log index"</th></tr></thead>
                <tbody><For each=rows key let(matching)>{row(store, page, &matching)}</For></tbody>
            </table>
            <p class="cell more-rows">{move || {
                let (row_limit, all) = (page.row_limit.get(), total());
                let more = if page.trail.next_cursor().is_some() { " or more" } else { "" };
                match all {
                    0 if loading_placeholder(page).is_some() => String::new(),
                    0 => "No matching events.".to_owned(),
                    all => format!("{}{more} matching events ", format::n_of_m(row_limit.min(all) as u64, all as u64)),
                }
            }}
            {move || (total() > page.row_limit.get()).then(|| view! { <button type="button" class="link" data-testid="load-older" on:click=move |_| page.row_limit.update(|s| *s += PAGE_SIZE)>"Load older"</button> })}</p>
        </div>
    }
}

/// Returns a loading indicator or an error if the current tab's list has not loaded.
fn loading_placeholder(page: EventsPageState) -> Option<AnyView> {
    let state = |is_missing: bool, failure: Option<&RequestError>| {
        is_missing.then(|| cell::placeholder(failure))
    };
    if page.filter.with(|f| f.tab) == ActivityLogTab::Audit {
        page.trail
            .newest
            .with(|a| state(a.value.is_none(), a.failure.as_ref()))
    } else {
        page.events
            .with(|e| state(e.value.is_none(), e.failure.as_ref()))
    }
}

fn row(store: AppStore, page: EventsPageState, row: &ActivityLogRow) -> impl IntoView + use<> {
    let key = (row.index, row.position);
    let now = store.now_ms();
    let zone = store.zone();
    let today = zone.format_day(row.at_ms, now) == zone.format_day(now, now);
    let time = if today {
        format!(
            "{}.{:03}",
            zone.format_hms(row.at_ms),
            row.at_ms.rem_euclid(1000)
        )
    } else {
        zone.format_datetime(row.at_ms, now)
    };
    let toggle = move |_| {
        page.open
            .update(|o| *o = if *o == Some(key) { None } else { Some(key) })
    };
    let audited = row.record.is_some();
    view! {
        <tr class:selected=move || page.open.get() == Some(key) data-testid="event-row">
            <td class="c-time"><time title=clock::format_utc(row.at_ms)>{time}</time> <small class="row-fleet">{row.fleet().map(str::to_owned)}</small></td>
            <td class="wide"><MarkIcon mark=row.mark /> <button type="button" class="row-link" aria-expanded=move || (page.open.get() == Some(key)).to_string() on:click=toggle>{row.text.clone()}</button></td>
            <td class="hide-phone">{row.fleet().map(str::to_owned)}</td>
            <td class="c-kind">{row.kind}</td>
            <td class="c-by" class:strong=audited>{row.actor.clone()}</td>
            <td class="number c-index">{format::integer(row.index)}</td>
        </tr>
    }
}
