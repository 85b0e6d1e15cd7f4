//! The catalogue: all endpoints that a fleet serves. The manager filters, sorts and pages it.

mod details;

pub use details::EndpointPage;

use krakend_api::EndpointList;
use leptos::prelude::*;

use super::teams::{fleet_teams, team_filter};
use crate::data::store::AppStore;
use crate::data::{navigation, resource};
use crate::pure::catalog::{self, ENDPOINT_COLUMNS, UNUSED_DAYS};
use crate::pure::event::StatusMark;
use crate::pure::{format, route};
use crate::ui::cell;
use crate::ui::control::{SearchField, SegmentedControl};
use crate::ui::layout::PageHeader;
use crate::ui::link_table::{link_table, text_cell};
use crate::ui::mark::MarkIcon;

const PAGE_SIZE: u64 = 100;

#[component]
pub fn CatalogPage(store: AppStore) -> impl IntoView {
    let list = resource::polled::<EndpointList>(store, move || list_url(store));
    let rows = Memo::new(move |_| {
        let list = list.read();
        let endpoints = list.value.iter().flat_map(|list| &list.endpoints);
        endpoints
            .map(|endpoint| catalog::endpoint_row(endpoint, store.time_context()))
            .collect()
    });
    let context = Signal::derive(move || match &list.read().value {
        Some(list) => format!(
            "{} in v{}",
            format::n_of_m(list.matching, list.total),
            list.version
        ),
        None => String::new(),
    });
    let history = move || {
        let shows_unused = store.query_param("show") == "unused";
        let list = list.read();
        Some(text_cell(catalog::describe_history(
            list.value.as_ref()?,
            shows_unused,
            store.time_context(),
        )))
    };
    let other_versions =
        move || other_versions_notice(list.read().value.as_ref()?.nodes_on_other_versions);
    let footer = move || match &*list.read() {
        remote if remote.failure.is_some() => cell::placeholder(remote.failure.as_ref()),
        remote => remote
            .value
            .as_ref()
            .map_or_else(|| cell::placeholder(None), |list| footer(store, list)),
    };
    let filter =
        move |key, value: &str| navigation::update_query(store, &[(key, value), ("after", "")]);
    let choices = vec![
        (String::new(), "All"),
        ("open".to_owned(), "Open to anybody"),
        ("unused".to_owned(), "Unused for 30 days"),
    ];
    let host_filter = move || {
        let host = Some(store.query_param("host")).filter(|host| !host.is_empty())?;
        Some(
            view! { <button type="button" class="button" data-testid="host-filter" on:click=move |_| filter("host", "")>"Calls " {host} ": show all"</button> },
        )
    };
    view! {
        <PageHeader store title="Endpoints" context actions=team_filter(store, fleet_teams(store)) />
        <div class="toolbar">
            <SearchField placeholder="Filter by path, team or host" text=Signal::derive(move || store.query_param("q")) change=move |text: String| filter("q", &text) />
            <SegmentedControl label="Endpoints to show" choices chosen=Signal::derive(move || store.query_param("show")) choose=move |show: String| filter("show", &show) />
            {host_filter}
            <span class="access-status" data-testid="history">{history}</span>
        </div>
        {other_versions}
        {link_table(store, "catalog", ENDPOINT_COLUMNS.into(), rows)}
        <div class="cell more-rows" data-testid="catalog-footer">{footer}</div>
    }
}

fn other_versions_notice(node_count: u64) -> Option<AnyView> {
    let warning = krakend_api::describe_nodes_on_other_versions(node_count)?;
    Some(notice("other-versions", warning))
}

fn notice(testid: &'static str, warning: String) -> AnyView {
    view! {
        <p class="cell story notice" data-testid=testid><MarkIcon mark=StatusMark::Unreachable /> <span>{warning} "."</span></p>
    }
    .into_any()
}

fn list_url(store: AppStore) -> String {
    let show = store.query_param("show");
    let unused_days = UNUSED_DAYS.to_string();
    let query = [
        ("search", &*store.query_param("q")),
        ("team", &store.query_param("team")),
        ("host", &store.query_param("host")),
        ("open", if show == "open" { "true" } else { "" }),
        (
            "unused_days",
            if show == "unused" { &unused_days } else { "" },
        ),
        ("order", &store.query_param("order")),
        ("reverse", &store.query_param("reverse")),
        ("cursor", &store.query_param("after")),
        ("limit", &PAGE_SIZE.to_string()),
        ("consistency", "stale"),
    ];
    route::build_url(&store.fleet_path("endpoints"), &query)
}

fn footer(store: AppStore, list: &EndpointList) -> AnyView {
    if list.total == 0 {
        return view! { <p class="calm">"This fleet serves no endpoints. " <a href="/configuration/endpoints?add=1">"Add one"</a></p> }.into_any();
    }
    let offset: u64 = store.query_param("after").parse().unwrap_or(0);
    let text = match list.endpoints.len() as u64 {
        0 => "No endpoint matches.".to_owned(),
        shown => {
            let [first, last, all] =
                [offset + 1, offset + shown, list.matching].map(format::integer);
            format!("{first} to {last} of {all}")
        }
    };
    let button = move |label: &'static str, testid: &'static str, cursor: String| {
        view! { <button type="button" class="link" data-testid=testid on:click=move |_| navigation::turn_page(store, &cursor)>{label}</button> }
    };
    let previous = (offset > 0).then(|| {
        button(
            "Previous page",
            "previous-page",
            offset.saturating_sub(PAGE_SIZE).to_string(),
        )
    });
    let next = list
        .next_cursor
        .clone()
        .map(|cursor| button("Next page", "next-page", cursor));
    view! { {text} " " {previous} " " {next} }.into_any()
}
