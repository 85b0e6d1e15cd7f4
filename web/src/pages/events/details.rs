//! The details of one row of the events page, and the verification of the audit trail's hash chain.

use super::EventsPageState;
use crate::data::api;
use crate::data::store::AppStore;
use crate::pure::{activity_log, clock, format, route};
use crate::pure::{event::StatusMark, requirement::Requirement};
use crate::ui::button::DownloadLink;
use crate::ui::icon::{IconName, IconView};
use crate::ui::mark::MarkIcon;
use krakend_api::{AuditRecord, AuditVerification, Permission};
use leptos::prelude::*;
use leptos::task::spawn_local;

/// The panel next to the list that shows the details of the selected row.
#[component]
pub fn EventDetails(store: AppStore, page: EventsPageState) -> impl IntoView {
    let found = Memo::new(move |_| {
        let (index, position) = page.open.get()?;
        page.rows.with(|rows| {
            rows.iter()
                .find(|r| (r.index, r.position) == (index, position))
                .cloned()
        })
    });
    move || {
        found.get().map(|row| {
        let when = format!("{} {}.{:03}", store.zone().format_day(row.at_ms, store.now_ms()), store.zone().format_hms(row.at_ms), row.at_ms.rem_euclid(1000));
        let fleet = row.event.as_ref().and_then(|e| e.fleet.clone());
        // The list covers all fleets, but nodes and versions belong to one, so links must name the event's fleet.
        let fleet_url = |path: String| route::with_fleet(&path, fleet.as_deref().unwrap_or_default());
        let subject = row.event.as_ref().and_then(|e| {
            let (id, name) = (e.subject_id.clone()?, e.subject_name.clone()?);
            (activity_log::kind(e.kind) == "node").then(|| view! { <div><dt>"Node"</dt><dd><a href=fleet_url(format!("/nodes/{id}"))>{name}</a></dd></div> })
        });
        let version = row.event.as_ref().and_then(|e| e.version).map(|v| view! { <p><a href=fleet_url(format!("/configuration/{v}")) data-testid="open-version">{format!("Open v{v}")}</a></p> });
        let record = row.record.clone();
        let current_term = store.status.with_untracked(|s| s.value.as_ref().filter(|s| s.leader_id.is_some()).map(|s| s.term));
        let term = page.events.with_untracked(|e| activity_log::term(e.value.as_ref().map(|e| e.events.as_slice()).unwrap_or_default(), &row, current_term));
        view! {
            <aside class="cell details" aria-label="Details" data-testid="details">
                <div class="cell-head"><h2>{row.text.clone()}</h2> <span class="grow"></span> <button type="button" class="quiet-icon" aria-label="Close" on:click=move |_| page.open.set(None)><IconView icon=IconName::Close /></button></div>
                <dl class="pairs">
                    <div><dt>"When"</dt><dd>{when} " " <small>{clock::format_utc(row.at_ms)}</small></dd></div>
                    <div><dt>"Log index, term"</dt><dd>{format::integer(row.index)} {term.map(|t| format!(", term {t}"))}</dd></div>
                    <div><dt>"Kind"</dt><dd>{row.kind}</dd></div>
                    {subject}
                    {fleet.map(|fleet| view! { <div><dt>"Fleet"</dt><dd>{fleet}</dd></div> })}
                </dl>
                {record.map(|r| audit_details(store, page, r))}
                {version}
            </aside>
        }
    })
    }
}

fn audit_details(store: AppStore, page: EventsPageState, r: AuditRecord) -> impl IntoView {
    let index = r.index;
    let verified = move || {
        let chain =
            |c: &AuditChainResult| activity_log::verified_at(c.as_ref()?.as_ref().ok()?, index);
        page.chain.with(chain).map_or_else(
            || "not yet".to_owned(),
            |at| store.zone().format_datetime(at, store.now_ms()),
        )
    };
    let role = r.actor.role.map(|role| format!(", {}", format::role(role)));
    let from = match &r.actor.address {
        Some(address) => format!("{address}, {}", r.actor.via),
        None => r.actor.via.clone(),
    };
    let hash = |h: &str| {
        let parts: Vec<&str> = (0..3).filter_map(|n| h.get(n * 4..n * 4 + 4)).collect();
        parts.join(" ")
    };
    let line = |text: Option<String>, class: &'static str, sign: &'static str| {
        text.map(|t| view! { <p class=class><span class="sign">{sign}</span> {t}</p> })
    };
    let changed = r.before.is_some() || r.after.is_some();
    view! {
        <dl class="pairs after">
            <div><dt>"Who"</dt><dd>{r.actor.name.clone()} {role}</dd></div>
            <div><dt>"From"</dt><dd>{from}</dd></div>
            {(!r.request.is_empty()).then(|| view! { <div><dt>"Request"</dt><dd><code title=r.request.clone()>{r.request.clone()}</code></dd></div> })}
            {r.idempotency_key.clone().map(|key| view! { <div><dt>"Idempotency key"</dt><dd><code title=key.clone()>{key.clone()}</code></dd></div> })}
        </dl>
        {changed.then(|| view! { <h3>"Changes"</h3> <div class="before-after">{line(r.before.clone(), "old", "\u{2212}")} {line(r.after.clone(), "new", "+")}</div> })}
        {(!r.edits.is_empty()).then(|| view! { <h3>"Edits"</h3> <div class="before-after" data-testid="edits">{r.edits.iter().map(|edit| view! { <p>{edit.to_string()}</p> }).collect_view()}</div> })}
        <h3>"Hash chain"</h3>
        <dl class="pairs">
            <div><dt>"Previous"</dt><dd><code title=r.previous_hash.clone()>{hash(&r.previous_hash)}</code></dd></div>
            <div><dt>"This entry"</dt><dd><code title=r.hash.clone()>{hash(&r.hash)}</code></dd></div>
            <div><dt>"Verified"</dt><dd data-testid="verified">{verified}</dd></div>
        </dl>
    }
}

/// The result of verifying the audit trail's hash chain, or `None` before the first verification.
pub type AuditChainResult = Option<Result<AuditVerification, api::RequestError>>;

/// The buttons that verify and export the audit trail. The verification also runs once on mount.
#[component]
pub fn AuditActions(store: AppStore, chain: RwSignal<AuditChainResult>) -> impl IntoView {
    let busy = RwSignal::new(false);
    let verify = move || {
        busy.set(true);
        spawn_local(async move {
            let path = "/v1/audit/verify?consistency=stale";
            let response = api::get::<AuditVerification>(path).await;
            // The component may have been unmounted during the request.
            if busy.try_update(|b| *b = false).is_some() {
                chain.set(Some(response));
            }
        });
    };
    if untrack(|| store.missing_permission_reason(&Permission::Audit.into())).is_none() {
        verify();
    }
    let verdict = move || {
        chain.get().map(|result| match result {
            Ok(v) if v.ok => (
                StatusMark::Applied,
                format!(
                    "hash chain verified to {}",
                    v.to_index
                        .map_or_else(|| "its end".to_owned(), format::integer)
                ),
            ),
            Ok(v) => (
                StatusMark::Refused,
                v.problem
                    .unwrap_or_else(|| "the chain is broken".to_owned()),
            ),
            Err(error) => (StatusMark::Refused, error.message()),
        })
    };
    view! {
        <span class="head-note hide-phone" role="status" data-testid="chain">{move || verdict().map(|(mark, text)| view! { <MarkIcon mark /> " " {text} })}</span>
        <button type="button" class="button" data-testid="verify" prop:disabled=move || busy.get() on:click=move |_| verify()>{move || if busy.get() { "Verifying\u{2026}" } else { "Verify" }}</button>
        <DownloadLink store label="Export" needs={Requirement::for_any_owner(Permission::Audit)} href="/v1/audit/export" testid="export-audit" />
    }
}
