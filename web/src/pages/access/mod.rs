//! The access pages of a fleet: API keys, revoked tokens, and the clients that rate limits reject.

mod api_keys;
mod key_dialogs;
mod key_usage;
mod limits;
mod revocations;

pub use api_keys::ApiKeysPage;
pub use key_usage::ApiKeyPage;
pub use limits::RateLimitsPage;
pub use revocations::RevocationsPage;

use crate::data::store::AppStore;
use crate::data::{navigation, resource};
use crate::pure::event::StatusMark;
use crate::pure::requirement::Requirement;
use crate::pure::{access, clock, format, route};
use crate::ui::button::DownloadLink;
use crate::ui::control::{SearchField, SegmentedControl};
use crate::ui::layout::HeaderTabs;
use crate::ui::mark::MarkIcon;
use krakend_api::{AccessStatus, Permission};
use leptos::prelude::*;

const PAGE_SIZE: &str = "100";
const HOUR_S: u64 = 3_600;
const DAY_S: u64 = 24 * HOUR_S;

fn tabs(current: usize) -> AnyView {
    let tabs = vec![
        ("/access".to_owned(), "API keys", None),
        ("/access/revocations".to_owned(), "Revocations", None),
        ("/access/limits".to_owned(), "Rate limits", None),
    ];
    view! { <HeaderTabs tabs current /> }.into_any()
}

fn query_param(store: AppStore, key: &'static str) -> Signal<String> {
    Signal::derive(move || store.query_param(key))
}

/// The number of UTC days over which usage is summed.
fn period_days(store: AppStore) -> u64 {
    store.query_param("days").parse().unwrap_or(30)
}

fn period_control(store: AppStore) -> AnyView {
    let choices = vec![(1, "Today"), (7, "7 d"), (30, "30 d"), (400, "400 d")];
    let choose = move |days: u64| {
        navigation::update_query(store, &[("days", &days.to_string()), ("after", "")])
    };
    view! { <SegmentedControl label="Period" choices chosen=Signal::derive(move || period_days(store)) choose /> }.into_any()
}

/// Downloads the period's usage of the key with this name, or of all keys if it is empty.
fn export_link(store: AppStore, name: String) -> AnyView {
    let href = Signal::derive(move || {
        let query = [("days", &*period_days(store).to_string()), ("name", &name)];
        route::build_url(&store.fleet_path("api-key-usage"), &query)
    });
    view! { <DownloadLink store label="Export CSV" needs={Requirement::for_any_owner(Permission::Read)} href testid="export-usage" /> }.into_any()
}

/// Returns the API URL of the page of `resource` that the address selects.
fn list_url(store: AppStore, resource: &str) -> String {
    let [search, all, cursor] = ["q", "all", "after"].map(|it| query_param(store, it).get());
    let query = [
        ("search", search.trim()),
        ("all", if all.is_empty() { "" } else { "true" }),
        ("cursor", &cursor),
        ("limit", PAGE_SIZE),
        ("consistency", "stale"),
    ];
    route::build_url(&store.fleet_path(resource), &query)
}

/// The search field, the filter and the nodes' confirmations, which both lists have.
fn toolbar(store: AppStore, placeholder: &'static str, more: Option<AnyView>) -> AnyView {
    let status = resource::polled::<AccessStatus>(store, move || store.fleet_path("access-status"));
    let status = Memo::new(move |_| status.with(|it| it.value.clone()));
    let confirmations = move || {
        status.get().map(|it| {
            let mark = match it.pending.is_empty() && it.departed.is_empty() {
                true => StatusMark::Applied,
                false => StatusMark::Unreachable,
            };
            view! { <MarkIcon mark /> " " {access::describe_confirmations(&it)} }
        })
    };
    let shows_all = Signal::derive(move || !query_param(store, "all").get().is_empty());
    let show_all = move |all| {
        navigation::update_query(store, &[("all", if all { "1" } else { "" }), ("after", "")]);
    };
    let search =
        move |text: String| navigation::update_query(store, &[("q", &text), ("after", "")]);
    view! {
        <div class="toolbar">
            <SearchField placeholder text=query_param(store, "q") change=search />
            <SegmentedControl label="Entries to show" choices=vec![(false, "In force"), (true, "All")] chosen=shows_all choose=show_all />
            {more}
            <span class="access-status" role="status" data-testid="access-status">{confirmations}</span>
        </div>
    }
    .into_any()
}

/// The line below a list: links to other pages, or `empty_text` for a list without entries.
fn list_footer(
    store: AppStore,
    is_empty: bool,
    next_cursor: Option<String>,
    empty_text: &'static str,
) -> AnyView {
    let go_to = move |cursor: &str| navigation::turn_page(store, cursor);
    let is_first_page = query_param(store, "after").get().is_empty();
    let empty_text = match query_param(store, "q").get().is_empty() && is_first_page {
        true => empty_text,
        false => "Nothing matches.",
    };
    view! {
        {is_empty.then(|| view! { <p class="calm">{empty_text}</p> })}
        {(!is_first_page).then(|| view! { <button type="button" class="link" on:click=move |_| go_to("")>"First page"</button> })}
        {next_cursor.map(|cursor| view! { <button type="button" class="link" on:click=move |_| go_to(&cursor)>"Next page"</button> })}
    }
    .into_any()
}

/// Renders a time as its distance from now, or "never".
fn relative_time(store: AppStore, at: Option<&str>) -> AnyView {
    let at = at.and_then(clock::parse);
    let label = move || {
        store.clock_ms.track();
        let now = store.now_ms();
        match at {
            None => "never".to_owned(),
            Some(at) if at <= now => format!("{} ago", format::duration(now - at)),
            Some(at) => format!("in {}", format::duration(at - now)),
        }
    };
    view! { <time title=at.map(clock::format_utc)>{label}</time> }.into_any()
}

fn recovered_tag(is_recovered: bool) -> Option<AnyView> {
    is_recovered.then(|| view! { <span class="tag warn" title="A restore had lost this, and a node brought it back.">"recovered"</span> }.into_any())
}
