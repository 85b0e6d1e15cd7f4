//! The page of one endpoint: its owner, protection, traffic, backends, callers and changes.

use krakend_api::EndpointDetails;
use leptos::prelude::*;

use crate::data::resource;
use crate::data::store::AppStore;
use crate::pages::traffic;
use crate::pure::catalog::{self, CHANGE_COLUMNS, INCIDENT_COLUMNS, TimeContext};
use crate::pure::link_table::{Column, LinkRow, TextCell};
use crate::pure::{format, route};
use crate::ui::cell;
use crate::ui::control::TimeRangePicker;
use crate::ui::layout::PageHeader;
use crate::ui::link_table::{facts, link_table, table_section};

/// The search in the list of API keys, and the export, have the others.
const MAX_CALLERS: usize = 100;

/// The content of one table of the page.
struct SectionContent {
    rows: Vec<LinkRow>,
    note: String,
}

#[component]
pub fn EndpointPage(store: AppStore) -> impl IntoView {
    let route = Memo::new(move |_| {
        let route = format!(
            "{} {}",
            store.query_param("method"),
            store.query_param("endpoint")
        );
        route.trim().to_owned()
    });
    // Another endpoint gets a new page, so that it never shows the data of the one before.
    move || {
        let route = route.get();
        untrack(|| page(store, route))
    }
}

fn page(store: AppStore, route: String) -> AnyView {
    let path = route::build_url(
        "endpoint",
        &[("endpoint", &route), ("consistency", "stale")],
    );
    let remote = resource::polled::<EndpointDetails>(store, move || store.fleet_path(&path));
    let is_loaded = Memo::new(move |_| remote.read().value.is_some());
    let section =
        move |title,
              testid,
              columns: Vec<Column>,
              content: fn(&EndpointDetails, TimeContext) -> SectionContent| {
            let read = move || Some(content(remote.read().value.as_ref()?, store.time_context()));
            let rows = Memo::new(move |_| read().map(|content| content.rows).unwrap_or_default());
            let note = Memo::new(move |_| read().map(|content| content.note).unwrap_or_default());
            table_section(title, link_table(store, testid, columns, rows), note)
        };
    let summary = move || {
        Some(facts(fact_list(
            remote.read().value.as_ref()?,
            store.time_context(),
        )))
    };
    let other_versions =
        move || super::other_versions_notice(remote.read().value.as_ref()?.nodes_on_other_versions);
    let successor = move || {
        let warning = remote.read().value.as_ref()?.describe_successor()?;
        Some(super::notice("successor", warning))
    };
    let body = move || {
        if !is_loaded.get() {
            return view! { <div class="cell">{cell::placeholder(remote.read().failure.as_ref())}</div> }.into_any();
        }
        let backend_columns = vec![Column::new("Calls", ""), Column::new("Host", "")];
        let objective_columns = vec![
            Column::new("Objective", ""),
            Column::new("Target", "number"),
            Column::new("Error budget", "number"),
        ];
        untrack(|| {
            view! {
            {other_versions}
            {successor}
            {summary}
            {traffic::endpoint_charts(store)}
            <div class="row">{section("Changes", "endpoint-changes", CHANGE_COLUMNS.into(), changes)}</div>
            <div class="row row-halves">
                {section("Callers", "callers", catalog::usage_columns("API key", true), callers)}
                <div class="stack">
                    {section("Backends", "endpoint-backends", backend_columns, backends)}
                    {section("Objectives", "endpoint-objectives", objective_columns, objectives)}
                    {section("Incidents", "endpoint-incidents", INCIDENT_COLUMNS.into(), incidents)}
                </div>
            </div>
        }
        .into_any()
        })
    };
    let requests_url = route::build_url(
        "/requests",
        &[
            ("endpoint", &store.query_param("endpoint")),
            ("method", &store.query_param("method")),
        ],
    );
    let edit_url = route::build_url("/configuration/endpoints", &[("route", &route)]);
    let actions = view! {
        <TimeRangePicker store />
        <a class="button hide-phone" href=requests_url>"Failed requests"</a>
        <a class="button" href=edit_url data-testid="edit-endpoint">"Edit"</a>
    }
    .into_any();
    view! { <PageHeader store title=route actions wraps=true /> {body} }.into_any()
}

fn fact_list(details: &EndpointDetails, time: TimeContext) -> Vec<(&'static str, TextCell)> {
    let endpoint = &details.summary;
    let limits = endpoint
        .protection
        .iter()
        .flat_map(|protection| &protection.limits);
    let limits = Vec::from_iter(limits.map(String::as_str)).join(", ");
    let mut last_request = catalog::last_request_cell(endpoint, time);
    if endpoint.is_counted && endpoint.last_request_at.is_none() {
        last_request.text += &format!(" since {}", time.date(&details.requests_known_since));
    }
    vec![
        ("Owner", TextCell::plain(catalog::owner_name(endpoint))),
        ("Access", catalog::access_cell(endpoint)),
        (
            "Limits",
            if limits.is_empty() {
                TextCell::styled("none", "none")
            } else {
                TextCell::plain(limits)
            },
        ),
        ("Requests, 24 h", TextCell::count(endpoint.requests)),
        ("5xx, 24 h", TextCell::count(endpoint.errors)),
        ("Last request", last_request),
    ]
}

impl SectionContent {
    fn new(rows: Vec<LinkRow>, note_if_empty: &str) -> Self {
        let note = if rows.is_empty() { note_if_empty } else { "" };
        Self {
            note: note.to_owned(),
            rows,
        }
    }
}

fn changes(details: &EndpointDetails, time: TimeContext) -> SectionContent {
    let mut content = SectionContent::new(
        catalog::change_rows(details, time),
        "No change is recorded yet.",
    );
    if let Some(version) = details.changes_unknown_through {
        content.note = format!("Changes up to v{version} are unknown.");
    }
    content
}

fn callers(details: &EndpointDetails, time: TimeContext) -> SectionContent {
    let Some(callers) = &details.callers else {
        return SectionContent::new(Vec::new(), "Callers need a token for this fleet.");
    };
    let mut rows = catalog::caller_rows(callers);
    let mut note = format!(
        "{} since {}.",
        format::count(callers.key_count, "API key"),
        time.date(&callers.since)
    );
    if rows.len() > MAX_CALLERS {
        rows.truncate(MAX_CALLERS);
        note += &format!(" The busiest {MAX_CALLERS} are shown.");
    }
    for approximation in callers.approximations() {
        note += &format!(" {approximation}");
    }
    SectionContent { rows, note }
}

fn backends(details: &EndpointDetails, _: TimeContext) -> SectionContent {
    let mut rows = Vec::new();
    for backend in &details.backends {
        for host in &backend.hosts {
            let row = LinkRow {
                url: route::build_url("/endpoints", &[("host", host)]) + "&team=",
                method: backend.method.clone(),
                name: backend.url_pattern.clone(),
                cells: vec![TextCell::styled(host, "mono path")],
            };
            if !rows.contains(&row) {
                rows.push(row);
            }
        }
    }
    let mut content = SectionContent::new(rows, "None.");
    if content.note.is_empty() {
        content.note = "A row opens all endpoints that call its host.".to_owned();
    }
    content
}

fn objectives(details: &EndpointDetails, _: TimeContext) -> SectionContent {
    let rows = details.objectives.iter().map(|objective| LinkRow {
        url: "/objectives?team=".to_owned(),
        method: String::new(),
        name: objective.name.clone(),
        cells: vec![
            TextCell::plain(format!("{} %", objective.definition.target)),
            TextCell::plain(objective.budget.errors.summary()),
        ],
    });
    SectionContent::new(rows.collect(), "No objective covers it.")
}

fn incidents(details: &EndpointDetails, time: TimeContext) -> SectionContent {
    SectionContent::new(catalog::incident_rows(details, time), "None.")
}
