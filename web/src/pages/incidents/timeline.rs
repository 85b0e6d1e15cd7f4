//! The timeline page: the fleet's traffic above the incidents, versions, elections and node changes of the same time.

use crate::data::resource;
use crate::data::store::AppStore;
use crate::pages::overview::traffic::{ErrorsCell, LatencyCell, RequestsCell};
use crate::pure::event::{self, StatusMark};
use crate::pure::{clock, incident, route};
use crate::ui::cell;
use crate::ui::control::TimeRangePicker;
use crate::ui::layout::PageHeader;
use crate::ui::mark::MarkIcon;
use krakend_api::{Timeline, TimelineEntry};
use leptos::prelude::*;

const MINUTE_MS: i64 = 60_000;

/// The content of one row.
#[derive(Clone, PartialEq, Eq)]
struct TimelineRow {
    at_ms: i64,
    mark: StatusMark,
    text: String,
    detail: String,
    href: String,
}

#[component]
pub fn TimelinePage(store: AppStore) -> impl IntoView {
    let timeline = resource::polled::<Timeline>(store, move || {
        let from =
            store.clock_ms.get() / MINUTE_MS * MINUTE_MS - i64::from(store.range_s.get()) * 1_000;
        route::build_url(
            "/v1/timeline",
            &[
                ("fleet", &store.fleet_name.get()),
                ("from", &clock::rfc3339(from)),
                ("consistency", "stale"),
            ],
        )
    });
    let rows = move || {
        timeline.with(|it| {
            it.value
                .iter()
                .flat_map(|it| it.entries.iter().rev().filter_map(to_row))
                .collect::<Vec<_>>()
        })
    };
    let footer = move || {
        timeline.with(|remote| {
            let Some(timeline) = &remote.value else {
                return cell::placeholder(remote.failure.as_ref());
            };
            let incomplete = timeline.incomplete_before.as_deref().and_then(clock::parse);
            let text = match incomplete {
                Some(at) => format!(
                    "Entries before {} are incomplete.",
                    store.zone().format_datetime(at, store.now_ms())
                ),
                None if timeline.entries.is_empty() => "Nothing happened in this time.".to_owned(),
                None => String::new(),
            };
            text.into_any()
        })
    };
    view! {
        <PageHeader store title="Incidents" middle=super::tabs(1) actions=view! { <TimeRangePicker store /> }.into_any() />
        <div class="row row-thirds timeline-charts"><RequestsCell store /> <ErrorsCell store /> <LatencyCell store /></div>
        <div class="events-list">
            <table class="table events-table timeline-table" data-testid="timeline">
                <thead><tr><th class="c-time" scope="col">"Time"</th><th scope="col">"What happened"</th><th class="c-kind" scope="col">"Details"</th></tr></thead>
                <tbody><For each=rows key=|it| (it.at_ms, it.text.clone(), it.detail.clone()) let(it)>{row(store, it)}</For></tbody>
            </table>
            <div class="cell more-rows">{footer}</div>
        </div>
    }
}

fn to_row(entry: &TimelineEntry) -> Option<TimelineRow> {
    let at_ms = clock::parse(&entry.time)?;
    if let Some(it) = &entry.incident {
        let status = match it.ended_at {
            Some(_) => format!("for {}", incident::duration_text(it, 0)),
            None => incident::status_label(it).to_owned(),
        };
        let detail = format!(
            "{} incident, {status}",
            incident::severity_label(it.severity)
        );
        return Some(TimelineRow {
            at_ms,
            mark: incident::severity_mark(it.severity),
            text: it.title.clone(),
            detail,
            href: incident::page_url(it),
        });
    }
    let it = entry.event.as_ref()?;
    let href = match (&it.fleet, &it.subject_id, it.version) {
        (Some(_), Some(id), _) if entry.similar_events == 0 => format!("/nodes/{id}"),
        (Some(_), None, Some(version)) => format!("/configuration/{version}"),
        _ => "/events".to_owned(),
    };
    let detail = Some(entry.similar_events)
        .filter(|it| *it > 0)
        .map(|it| format!("and {it} more like it"));
    Some(TimelineRow {
        at_ms,
        mark: event::mark(it.kind),
        text: it.message.clone(),
        detail: detail.unwrap_or_default(),
        href,
    })
}

/// Pointing at a row, or focusing it, moves the charts' cross-hair to its time.
fn row(store: AppStore, row: TimelineRow) -> impl IntoView {
    let at_ms = row.at_ms;
    view! {
        <tr data-testid="timeline-row"
            on:pointerenter=move |_| store.hover.set(Some(at_ms)) on:pointerleave=move |_| store.hover.set(None)
            on:focusin=move |_| store.hover.set(Some(at_ms)) on:focusout=move |_| store.hover.set(None) on:click=move |_| store.hover.set(None)>
            <td class="c-time"><time title=clock::format_utc(at_ms)>{store.zone().format_datetime(at_ms, store.now_ms())}</time></td>
            <td class="wide"><MarkIcon mark=row.mark /> <a class="row-link" href=row.href>{row.text}</a></td>
            <td class="c-kind">{row.detail}</td>
        </tr>
    }
}
