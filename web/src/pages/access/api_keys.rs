//! The page that lists a fleet's API keys with their usage.

use super::key_dialogs::{KeyDialog, KeyTask};
use super::{
    export_link, list_footer, list_url, period_control, period_days, recovered_tag, relative_time,
    tabs, toolbar,
};
use crate::data::store::{AppStore, ConfirmPrompt};
use crate::data::{api, resource};
use crate::pure::link_table::{Column, TextCell};
use crate::pure::{access, catalog, route};
use crate::ui::button::{ActionButton, confirm};
use crate::ui::cell;
use crate::ui::layout::PageHeader;
use crate::ui::link_table::{heading, text_cell};
use gloo_net::http::Method;
use krakend_api::{ApiKey, ApiKeyList, ApiKeyStatus, Permission, UsageCounts, describe_usage_gap};
use leptos::prelude::*;

const EMPTY_TEXT: &str = "No API keys. A key that you create here works within a second on the endpoints that have auth/api-keys, beside the keys in the configuration.";

#[component]
pub fn ApiKeysPage(store: AppStore) -> impl IntoView {
    let list = resource::polled::<ApiKeyList>(store, move || {
        let url = list_url(store, "api-keys");
        let order = store.query_param("order");
        let order = if order.is_empty() || order == "name" {
            String::new()
        } else {
            format!("&order={}", route::encode(&order))
        };
        format!("{url}&days={}{order}", period_days(store))
    });
    let sorting = move |label, class, order| {
        heading(
            store,
            Column::new(label, class).sorted_as(order),
            "name",
            false,
        )
    };
    let keys = Memo::new(move |_| {
        list.with(|it| it.value.as_ref().map(|it| it.api_keys.clone()))
            .unwrap_or_default()
    });
    let has_period = Memo::new(move |_| {
        let remote = list.read();
        let list = remote.value.as_ref();
        list.is_some_and(|list| list.recent_since.is_some())
    });
    let footer = move || {
        list.with(|list| match &list.value {
            None => cell::placeholder(list.failure.as_ref()),
            Some(it) => list_footer(
                store,
                it.api_keys.is_empty(),
                it.next_cursor.clone(),
                EMPTY_TEXT,
            ),
        })
    };
    let restore_gap = move || {
        let remote = list.read();
        let restored_at = remote.value.as_ref()?.restored_at.as_ref()?;
        let gap = describe_usage_gap(&store.time_context().date(restored_at));
        Some(view! { <p class="cell note" data-testid="usage-gap">{gap}</p> })
    };
    let dialog = KeyDialog::new(store);
    let actions = view! {
        {export_link(store, String::new())}
        <ActionButton store label="Import" needs=Permission::Operate class="hide-phone" testid="import-keys" run=move || dialog.start(KeyTask::Import) />
        <ActionButton store label="Create key" needs=Permission::Operate class="primary" testid="create-key" run=move || dialog.start(KeyTask::Create) />
    }
    .into_any();
    view! {
        <PageHeader store title="Access" middle=tabs(0) actions />
        {toolbar(store, "Filter by name or role", Some(period_control(store)))}
        {restore_gap}
        <table class="table access-table keys-table" data-testid="api-keys">
            <thead><tr>
                {sorting("Name", "", "name")}
                <th class="hide-phone c-extra" scope="col">"Key"</th>
                <th class="hide-phone" scope="col">"Roles"</th>
                <th class="hide-phone" scope="col">"Status"</th>
                {sorting("Requests", "number", "requests")}
                {sorting("Errors", "number hide-phone", "errors")}
                {sorting("Rejections", "number hide-phone", "rejections")}
                <th class="hide-phone" scope="col">"Last used"</th>
                <th class="hide-phone" scope="col">"Ends"</th>
                <th><span class="reader">"Actions"</span></th>
            </tr></thead>
            <tbody><For each=move || keys.get() key={|it| (it.id, it.status as u8, it.roles.clone())} let(key)>{row(store, dialog, keys, has_period, key)}</For></tbody>
        </table>
        <div class="cell more-rows">{footer}</div>
        {dialog.view()}
    }
}

/// A row's elements stay while its usage changes, so that its buttons keep the focus.
fn row(
    store: AppStore,
    dialog: KeyDialog,
    keys: Memo<Vec<ApiKey>>,
    has_period: Memo<bool>,
    key: ApiKey,
) -> AnyView {
    let id = key.id;
    let changing = move |render: fn(AppStore, &ApiKey) -> AnyView| {
        move || {
            keys.with(|all| {
                all.iter()
                    .find(|it| it.id == id)
                    .map(|it| render(store, it))
            })
        }
    };
    let counted = move |select: fn(UsageCounts) -> u64| {
        move || keys.with(|all| Some(count(select(counts(all, id, has_period.get())?))))
    };
    let (status, status_class) = access::status_tag(key.status);
    let name = StoredValue::new(key.name.clone());
    let replaced_id = (key.status == ApiKeyStatus::Replaced).then_some(id);
    let rotate = (key.status == ApiKeyStatus::Active).then(|| view! {
        <ActionButton store label="Rotate" needs=Permission::Operate class="small" testid="rotate" run=move || dialog.start(KeyTask::Rotate(name.get_value())) />
    });
    let revoke = matches!(key.status, ApiKeyStatus::Active | ApiKeyStatus::Replaced).then(|| view! {
        <ActionButton store label="Revoke" needs=Permission::Operate class="danger small" testid="revoke" run=move || confirm_revocation(store, &name.get_value(), replaced_id) />
    });
    let roles = key.roles.join(", ");
    view! {
        <tr data-testid="key-row" data-name=key.name.clone()>
            <td class="name"><a class="row-link" href=catalog::key_url(&key.name)>{key.name.clone()}</a> {(key.status != ApiKeyStatus::Active).then(|| view! { " " <span class=format!("{status_class} key-status")>{status}</span> })}</td>
            <td class="hide-phone c-extra">{key.suffix.map_or_else(|| "imported".into_any(), |it| view! { <code>"\u{2026}" {it}</code> }.into_any())}</td>
            <td class="hide-phone access-text" title=roles.clone()>{roles.clone()}</td>
            <td class="hide-phone"><span class=status_class>{status}</span> {recovered_tag(key.recovered)}</td>
            <td class="number">{counted(|counts| counts.requests)}</td>
            <td class="number hide-phone">{counted(|counts| counts.errors)}</td>
            <td class="number hide-phone">{changing(|_, key| key.recent.map(|recent| count(recent.rejections)).into_any())}</td>
            <td class="hide-phone">{changing(|store, it| relative_time(store, it.last_used_at.as_deref()))}</td>
            <td class="hide-phone">{changing(|store, it| relative_time(store, it.revoked_at.as_deref().or(it.expires_at.as_deref())))}</td>
            <td class="c-menu">{rotate} {revoke}</td>
        </tr>
    }
    .into_any()
}

/// The counts of the period, or of the key's life if the group has no usage by day.
fn counts(keys: &[ApiKey], id: u64, has_period: bool) -> Option<UsageCounts> {
    let key = keys.iter().find(|key| key.id == id)?;
    if has_period {
        return key.recent;
    }
    Some(UsageCounts {
        requests: key.requests,
        errors: key.errors,
        rejections: 0,
    })
}

fn count(count: u64) -> AnyView {
    text_cell(TextCell::count(count))
}

/// With `replaced_id`, it ends only the overlap of a rotation.
fn confirm_revocation(store: AppStore, name: &str, replaced_id: Option<u64>) {
    let path = untrack(|| store.fleet_path(&format!("api-keys/{}", route::encode_segment(name))));
    let id = replaced_id.map(|it| it.to_string()).unwrap_or_default();
    let path = route::build_url(&path, &[("id", &id)]);
    let (subject, effect, advice) = match replaced_id {
        Some(_) => (
            format!("the previous key of {name}"),
            "Only this key stops working.",
            "The new key stays valid.",
        ),
        None => (
            name.to_owned(),
            "Every key of this name stops working.",
            "To replace the key without an outage, rotate it.",
        ),
    };
    let consequences = vec![
        (
            effect.to_owned(),
            "Its open WebSockets and streams are closed.".to_owned(),
        ),
        ("This cannot be undone.".to_owned(), advice.to_owned()),
    ];
    let prompt = ConfirmPrompt {
        title: format!("Revoke {subject}?"),
        consequences,
        required_input: Some(name.to_owned()),
        cancel_label: "Keep the key".to_owned(),
        confirm_label: "Revoke the key".to_owned(),
        dangerous: true,
        run: api::write_action(Method::DELETE, path, None, format!("Revoked {subject}.")),
    };
    confirm(store, prompt);
}
