//! The page of one API key: its requests by day, and the endpoints that it calls.

use krakend_api::{ApiKey, ApiKeyStatus, ApiKeyUsage, Permission};
use leptos::prelude::*;

use super::key_dialogs::{KeyDialog, KeyTask};
use super::{export_link, period_control, period_days};
use crate::data::resource;
use crate::data::store::AppStore;
use crate::pure::catalog::{self, TimeContext};
use crate::pure::link_table::TextCell;
use crate::pure::{access, format, route};
use crate::ui::button::ActionButton;
use crate::ui::cell;
use crate::ui::layout::PageHeader;
use crate::ui::link_table::{facts, link_table, table_section};

/// The export has the others.
const MAX_ENDPOINTS: usize = 200;

#[component]
pub fn ApiKeyPage(store: AppStore, name: String) -> impl IntoView {
    let path = StoredValue::new(format!("api-keys/{}", route::encode_segment(&name)));
    let key = resource::polled::<ApiKey>(store, move || {
        store.fleet_path(&(path.get_value() + "?consistency=stale"))
    });
    let usage = resource::polled::<ApiKeyUsage>(store, move || {
        store.fleet_path(&format!(
            "{}/usage?days={}&consistency=stale",
            path.get_value(),
            period_days(store)
        ))
    });
    let summary = move || match (&key.read().value, &*usage.read()) {
        (Some(key), usage) if usage.load_error().is_none() => {
            facts(fact_list(key, usage.value.as_ref(), store.time_context()))
        }
        (_, usage) => {
            view! { <div class="cell">{cell::placeholder(usage.failure.as_ref())}</div> }.into_any()
        }
    };
    let days = Memo::new(move |_| {
        usage
            .read()
            .value
            .as_ref()
            .map(catalog::day_rows)
            .unwrap_or_default()
    });
    let endpoints = Memo::new(move |_| {
        let mut rows = usage
            .read()
            .value
            .as_ref()
            .map(catalog::used_endpoint_rows)
            .unwrap_or_default();
        rows.truncate(MAX_ENDPOINTS);
        rows
    });
    let note = move |describe: fn(&ApiKeyUsage, TimeContext) -> String| {
        Memo::new(move |_| {
            let usage = usage.read();
            usage
                .value
                .as_ref()
                .map(|usage| describe(usage, store.time_context()))
                .unwrap_or_default()
        })
    };
    let dialog = KeyDialog::new(store);
    let change_roles = move || {
        if let Some(key) = key.get_untracked().value {
            dialog.start(KeyTask::SetRoles(key.name, key.roles));
        }
    };
    let blocked = Signal::derive(move || {
        let status = key.read().value.as_ref().map(|key| key.status);
        let is_valid = matches!(status, Some(ApiKeyStatus::Active | ApiKeyStatus::Replaced));
        (!is_valid).then(|| "The key is not valid.".to_owned())
    });
    let actions = view! {
        {period_control(store)}
        {export_link(store, name.clone())}
        <ActionButton store label="Change roles" needs=Permission::Operate blocked testid="change-roles" run=change_roles />
    }
    .into_any();
    let back = view! { <a class="head-context" href="/access">"All API keys"</a> }.into_any();
    view! {
        <PageHeader store title=name middle=back actions wraps=true />
        {summary}
        <div class="row row-usage">
            {table_section("Days", link_table(store, "key-days", catalog::usage_columns("Day, UTC", false), days), note(describe_days))}
            {table_section("Endpoints", link_table(store, "key-endpoints", catalog::usage_columns("Endpoint", true), endpoints), note(describe_endpoints))}
        </div>
        {dialog.view()}
    }
}

fn fact_list(
    key: &ApiKey,
    usage: Option<&ApiKeyUsage>,
    time: TimeContext,
) -> Vec<(&'static str, TextCell)> {
    let (status, class) = access::status_tag(key.status);
    let date = |at: Option<&String>| {
        at.map_or_else(
            || TextCell::styled("never", "none"),
            |at| TextCell::plain(time.date(at)),
        )
    };
    let roles = if key.roles.is_empty() {
        TextCell::styled("none", "none")
    } else {
        TextCell::plain(key.roles.join(", "))
    };
    vec![
        ("Status", TextCell::styled(status, class)),
        ("Roles", roles),
        (
            "Requests",
            usage
                .map(|usage| TextCell::count(usage.totals.requests))
                .unwrap_or_default(),
        ),
        ("Newest key used", date(key.last_used_at.as_ref())),
        (
            "Ends",
            date(key.revoked_at.as_ref().or(key.expires_at.as_ref())),
        ),
        ("Created by", TextCell::plain(&key.created_by)),
    ]
}

fn describe_days(usage: &ApiKeyUsage, time: TimeContext) -> String {
    format!(
        "Since {}, for all keys that have had this name. Errors have a status of 400 or above. Rejections are those that the gateway made, for a missing role or a limit.",
        time.date(&usage.since)
    )
}

fn describe_endpoints(usage: &ApiKeyUsage, time: TimeContext) -> String {
    let count = format::count(usage.endpoints.len() as u64, "endpoint");
    let mut note = format!("{count} since {}.", time.date(&usage.endpoints_since));
    if usage.endpoints.len() > MAX_ENDPOINTS {
        note += &format!(" The busiest {MAX_ENDPOINTS} are shown.");
    }
    for approximation in usage.approximations() {
        note += &format!(" {approximation}");
    }
    note
}
