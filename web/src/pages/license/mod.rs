//! The licence page: the expiry date, the nodes that hold seats, and the effects of each licence state.

mod seats;

use crate::data::api;
use crate::data::store::{AppStore, AsyncAction, ConfirmPrompt};
use crate::pure::label_layout::{self, PlacedLabel};
use crate::pure::nodes::shortest_lease;
use crate::pure::sort::SortExt;
use crate::pure::status_label;
use crate::pure::timeline::{self, LicenseTimeline};
use crate::pure::{clock, format, token};
use crate::pure::{event::StatusMark, requirement::Requirement};
use crate::ui::button::{ActionButton, confirm};
use crate::ui::cell;
use crate::ui::chart::with_measured_width;
use crate::ui::dialog::ModalDialog;
use crate::ui::layout::PageHeader;
use crate::ui::mark::MarkIcon;
use gloo_net::http::Method;
use krakend_api::{License, LicenseState, NodeState, Permission};
use leptos::html::Textarea;
use leptos::prelude::*;
use leptos::task::spawn_local;
use serde_json::json;
use std::sync::Arc;

const MAX_SEAT_ROWS: usize = 40;
const NO_SEAT_MESSAGE: &str = "Your current subscription does not allow more nodes running. Please upgrade to add more nodes.";

/// The page that shows, installs and removes the licence.
#[component]
pub fn LicensePage(store: AppStore) -> impl IntoView {
    let installing = RwSignal::new(false);
    let owner = Signal::derive(move || {
        store.license.with(|l| match l.value.as_ref() {
            Some(License {
                subscriber: Some(name),
                level,
                ..
            }) => format!("{name}, {level}"),
            Some(_) => "none installed".to_owned(),
            None => String::new(),
        })
    });
    let no_license_reason = Signal::derive(move || {
        store
            .license
            .with(|l| l.value.as_ref().is_some_and(|l| l.subscriber.is_none()))
            .then(|| "No licence is installed.".to_owned())
    });
    let remove = move || {
        let run: AsyncAction = Arc::new(|| {
            Box::pin(async {
                api::write(Method::DELETE, "/v1/license", None, &[])
                    .await
                    .map(|_| "Licence removed.".to_owned())
            })
        });
        let (free, used) = store.license.with_untracked(|l| {
            l.value
                .as_ref()
                .map_or((0, 0), |l| (l.free_max_nodes, l.seats_used))
        });
        confirm(
            store,
            ConfirmPrompt {
                title: "Remove the licence?".to_owned(),
                consequences: vec![(
                    format!(
                        "The free limit of {} applies immediately.",
                        format::nodes(free)
                    ),
                    format!(
                        "{} in use: running nodes keep their seats, but no new ones can join above the limit. Traffic is not affected.",
                        format::count(used.into(), "seat")
                    ),
                )],
                required_input: Some("remove".to_owned()),
                cancel_label: "Keep it".to_owned(),
                confirm_label: "Remove licence".to_owned(),
                dangerous: true,
                run,
            },
        );
    };
    let actions = view! {
        <ActionButton store label="Remove" needs={Requirement::everywhere(Permission::Administer)} class="danger hide-phone" blocked=no_license_reason testid="remove-licence" run=remove />
        <ActionButton store label="Install licence" needs={Requirement::everywhere(Permission::Administer)} class="primary" testid="install-licence" run=move || installing.set(true) />
    }
    .into_any();
    view! {
        <PageHeader store title="Licence" context=owner actions />
        {cell::remote(store.license, move |l: &License| page(store, l))}
        <seats::SeatUsageChart store />
        <InstallDialog store open=installing />
    }
}

fn verdict(store: AppStore, l: &License) -> (StatusMark, String, String) {
    let day = |text: &Option<String>| {
        text.as_deref()
            .and_then(clock::parse)
            .map(|at| store.zone().format_day(at, store.now_ms()))
            .unwrap_or_default()
    };
    let free = format!("the free limit of {}", format::nodes(l.free_max_nodes));
    let traffic_note = "Traffic is never interrupted.";
    let after_expiry = format!(
        "Then a grace period until {} with unchanged limits, then {free}. {traffic_note}",
        day(&l.grace_ends_at)
    );
    match (l.state, l.days_left) {
        (LicenseState::Free, _) if l.subscriber.is_some() => (
            StatusMark::Unreachable,
            format!("Expired: {free} applies."),
            traffic_note.to_owned(),
        ),
        (LicenseState::Free, _) => (
            StatusMark::Pending,
            format!("No licence: up to {}.", format::nodes(l.free_max_nodes)),
            "A licence allows more nodes. Traffic is never limited.".to_owned(),
        ),
        (LicenseState::Grace, _) => (
            StatusMark::Expiring,
            format!("Grace period until {}.", day(&l.grace_ends_at)),
            format!("Limits are unchanged until then, then {free}. {traffic_note}"),
        ),
        (LicenseState::Expiring, Some(days)) => (
            StatusMark::Expiring,
            format!("Expires in {}, on {}.", days_text(days), day(&l.expires_at)),
            after_expiry,
        ),
        (_, Some(days)) => (
            StatusMark::Applied,
            format!(
                "Valid for {}, until {}.",
                days_text(days),
                day(&l.expires_at)
            ),
            after_expiry,
        ),
        (_, None) => (
            StatusMark::Applied,
            "Valid, never expires.".to_owned(),
            traffic_note.to_owned(),
        ),
    }
}

fn days_text(days: i64) -> String {
    format::count(days.unsigned_abs(), "day")
}

fn page(store: AppStore, l: &License) -> impl IntoView + use<> {
    let (mark, title, text) = verdict(store, l);
    let over = (l.over_by > 0).then(|| view! { <p><strong>{format!("{} over the limit:", format::nodes(l.over_by))}</strong> " running nodes keep their seats, but no new ones can join."</p> });
    let line = timeline::license_timeline(l, store.now_ms());
    let line = line.map(|it| with_measured_width(move |width| lifecycle(store, &it, width)));
    let expiring = matches!(l.state, LicenseState::Expiring);
    view! {
        <section class="cell verdict-cell licence-verdict"><MarkIcon mark /><div><h2 data-testid="licence-verdict">{title}</h2><p>{text}</p>{over}</div></section>
        {line.map(|line| view! { <section class="cell life-cell" aria-label="The licence over time">{line}</section> })}
        <div class="row row-licence">
            {claims(store, l)}
            {seats(store, l)}
            {states_explanation(l, expiring)}
        </div>
    }
}

fn lifecycle(store: AppStore, lifecycle: &LicenseTimeline, w: f64) -> AnyView {
    let (now, today) = (store.now_ms(), lifecycle.today * w);
    let day = |s: &timeline::TimelineSegment| store.zone().format_day(s.at_ms, now);
    // Each label has a long form such as `expiring, 30 d`, and a short form such as `30 d` for when space is tight.
    let labels = |s: &timeline::TimelineSegment| {
        let short = s.label.split(", ").last().unwrap_or_default();
        (s.from * w, vec![s.label.clone(), short.to_owned()])
    };
    let all = || lifecycle.segments.iter();
    let above = label_layout::arrange(&all().map(labels).collect::<Vec<_>>(), w, Some(today));
    let days: Vec<_> = all().map(|s| (s.from * w, vec![day(s)])).collect();
    let below = label_layout::arrange(&days, w, None);
    let has_grace = all().any(|s| s.kind == "grace");
    let end = |s: &timeline::TimelineSegment| match s.kind {
        "free" if has_grace => "grace ends".to_owned(),
        "grace" | "free" => format!("expires {}", store.zone().format_hm(s.at_ms)),
        _ => String::new(),
    };
    let ends: Vec<_> = all().map(|s| (s.from * w, vec![end(s)])).collect();
    let ends = label_layout::arrange(&ends, w, None);
    let texts = |class: &'static str, y: &'static str, placed: Vec<Option<PlacedLabel>>| {
        let texts = placed.into_iter().flatten();
        texts
            .map(|p| view! { <text class=class x=p.x y=y>{p.text}</text> })
            .collect_view()
    };
    let parts = all()
        .map(|s| {
            let (x, width) = (s.from * w, ((s.to - s.from) * w - 2.0).max(1.0));
            let fill = (s.kind == "grace").then_some("url(#hatch-warn)");
            view! {
                <rect class=format!("life {}", s.kind) x=x y="44" width=width height="13" rx="2" fill=fill><title>{s.label.clone()} ", from " {day(s)}</title></rect>
            }
        })
        .collect_view();
    let label = today.min(w - 26.0).max(26.0);
    view! {
        <svg class="life-line" viewBox=format!("0 0 {w:.0} 98") role="img" aria-label="Valid, expiring, grace, free; and today">
            {parts} {texts("axis", "36", above)} {texts("axis", "78", below)} {texts("axis end", "94", ends)}
            <rect class="today" x=label - 25.0 y="0" width="50" height="18" rx="3" />
            <text class="today-text" x=label y="13">"today"</text>
            <line class="today-line" x1=today x2=today y1="18" y2="64" />
        </svg>
    }
    .into_any()
}

fn claims(store: AppStore, l: &License) -> impl IntoView + use<> {
    let when = |text: &Option<String>| {
        text.as_deref()
            .and_then(clock::parse)
            .map_or_else(|| "never".to_owned(), |at| store.zone().format_full(at))
    };
    let utc = |text: &Option<String>| {
        text.as_deref()
            .and_then(clock::parse)
            .map(clock::format_utc)
    };
    let failed: Vec<_> = l
        .checks
        .iter()
        .filter(|c| c.problem.is_some())
        .cloned()
        .collect();
    let checked = l.checks.iter().filter_map(|c| clock::parse(&c.at)).max();
    let last = checked.map_or_else(
        || "not yet".to_owned(),
        |at| store.zone().format_datetime(at, store.now_ms()),
    );
    // Without a licence, there is no signature to verify and no expiry date.
    let installed = l.subscriber.is_some();
    let (mark, label) = match (installed, failed.is_empty()) {
        (false, _) => (StatusMark::Pending, "no licence"),
        (true, true) => (StatusMark::Applied, "signature verified"),
        (true, false) => (StatusMark::Refused, "verification failed"),
    };
    let by = format!(
        "{} of {} managers",
        l.checks.len() - failed.len(),
        l.checks.len()
    );
    let features = if l.features.is_empty() {
        "none".to_owned()
    } else {
        l.features.join(", ")
    };
    let problems = failed.into_iter().map(|c| view! { <p class="note"><MarkIcon mark=StatusMark::Refused /> {c.manager} ": " {c.problem}</p> }).collect_view();
    view! {
        <section class="cell" aria-labelledby="claims-title">
            <div class="cell-head"><h2 id="claims-title">"Details"</h2> <span class="grow"></span> <span class="legend"><MarkIcon mark /> {label}</span></div>
            <dl class="pairs tall">
                <div><dt>"Subscriber and level"</dt><dd>{l.subscriber.clone().map_or_else(|| l.level.clone(), |s| format!("{s}, {}", l.level))}</dd></div>
                <div><dt>"Maximum nodes"</dt><dd>{format::integer(u64::from(l.max_nodes))}</dd></div>
                {installed.then(|| view! {
                <div><dt>"Features"</dt><dd title=features.clone()>{features.clone()}</dd></div>
                <div><dt>"Valid from"</dt><dd title=utc(&l.not_before)>{if l.not_before.is_some() { when(&l.not_before) } else { "any time".to_owned() }}</dd></div>
                <div><dt>"Expires"</dt><dd title=utc(&l.expires_at)>{when(&l.expires_at)}</dd></div>
                <div><dt>"Grace period ends"</dt><dd title=utc(&l.grace_ends_at)>{when(&l.grace_ends_at)}</dd></div>
                <div><dt>"Group"</dt><dd>{l.group.clone().unwrap_or_else(|| "any".to_owned())}</dd></div>
                {l.signed_with.clone().map(|key| view! { <div><dt>"Signed with"</dt><dd data-testid="signed-with">{key}</dd></div> })}
                <div><dt>"Verified by"</dt><dd>{by}</dd></div>
                {l.installed_by.clone().map(|by| view! { <div><dt>"Installed"</dt><dd title=utc(&l.installed_at)>"by " {by} ", " {when(&l.installed_at)}</dd></div> })}
                <div><dt>"Last check"</dt><dd>{last}</dd></div>
                })}
            </dl>
            {problems}
        </section>
    }
}

fn seats(store: AppStore, l: &License) -> impl IntoView + use<> {
    let (used, max) = (l.seats_used, l.max_nodes);
    let list = move || {
        let now = store.clock_ms.get();
        store.nodes.with(|n| {
            let mut seated: Vec<_> = n.value.iter().flatten().filter(|n| n.holds_seat).collect();
            seated.order_by(|a, b| a.name.cmp(&b.name));
            let more = seated.len().saturating_sub(MAX_SEAT_ROWS);
            let elsewhere = (used as usize).saturating_sub(seated.len());
            let elsewhere = (elsewhere > 0 && n.value.is_some()).then(|| view! {
                <li data-testid="other-seats"><MarkIcon mark=StatusMark::Applied /> <a href="/fleets">{format::count(elsewhere as u64, "seat")} " in other fleets"</a></li>
            });
            let free = (max.saturating_sub(used) as usize).min(MAX_SEAT_ROWS.saturating_sub(seated.len())).min(6);
            let rows = seated.into_iter().take(MAX_SEAT_ROWS).map(|n| {
                let (mark, _) = status_label::for_node(n);
                let lease = n.lease_expires_at.as_deref().and_then(clock::parse).map(|at| format::duration(at - now));
                let text = if n.state == NodeState::Active { lease.unwrap_or_default() } else { "seat kept".to_owned() };
                view! { <li><MarkIcon mark /> <a href=format!("/nodes/{}", n.id)>{n.name.clone()}</a> <span class="grow"></span> <small>{text}</small></li> }
            }).collect_view();
            let empty = (0..free).map(|_| view! { <li><MarkIcon mark=StatusMark::Pending /> <span class="none">"free seat"</span></li> }).collect_view();
            view! { <ul class="rows seats-list">{rows} {elsewhere} {empty}</ul> {(more > 0).then(|| view! { <p class="calm"><a href="/nodes">"and " {format::integer(more as u64)} " more"</a></p> })} }
        })
    };
    let shortest = move || {
        let now = store.clock_ms.get();
        let left = store
            .nodes
            .with(|n| shortest_lease(n.value.as_deref().unwrap_or_default(), now));
        left.map(|ms| format!("shortest lease {}", format::duration(ms)))
    };
    view! {
        <section class="cell" aria-labelledby="seats-title">
            <div class="cell-head"><h2 id="seats-title">"Seats"</h2> <span class="context">"lease left"</span></div>
            <p class="leading"><strong>{format::integer(used.into())}</strong> <span class="unit">"of " {format::integer(max.into())} " in use"</span> <span class="grow"></span> <span class="beside">{shortest}</span></p>
            {list}
        </section>
    }
}

fn states_explanation(l: &License, expiring: bool) -> impl IntoView + use<> {
    let grace = match (
        l.expires_at.as_deref().and_then(clock::parse),
        l.grace_ends_at.as_deref().and_then(clock::parse),
    ) {
        (Some(end), Some(grace)) if grace > end => {
            format!("{}, no change for nodes", format::duration(grace - end))
        }
        _ => "no change for nodes".to_owned(),
    };
    let over = l.seats_used.saturating_sub(l.free_max_nodes);
    let free = if over > 0 {
        format!(
            "{} stay managed; the rest keeps serving, without rollouts or statistics",
            format::nodes(l.free_max_nodes)
        )
    } else {
        format!("up to {}", format::nodes(l.free_max_nodes))
    };
    let valid = match &l.subscriber {
        Some(_) => format!("the limits of {} apply", l.level),
        None => "the limits of the licence apply".to_owned(),
    };
    view! {
        <section class="cell" aria-labelledby="changes-title">
            <div class="cell-head"><h2 id="changes-title">"Licence states"</h2></div>
            <ul class="rows states-list">
                <li><MarkIcon mark=StatusMark::Active /> <b>"valid"</b> <span>{valid}</span></li>
                <li><MarkIcon mark=StatusMark::Expiring /> <b class:warn=expiring>"expiring"</b> <span>"reminders at 90, 30, 15 and 7 days"</span></li>
                <li><MarkIcon mark=StatusMark::Held /> <b>"grace"</b> <span>{grace}</span></li>
                <li><MarkIcon mark=StatusMark::Removed /> <b>"free"</b> <span>{free}</span></li>
            </ul>
            <p class="note">"When no seat is free, a new node serves without one, and logs:"</p>
            <pre class="quote">{NO_SEAT_MESSAGE}</pre>
        </section>
    }
}

#[component]
fn InstallDialog(store: AppStore, open: RwSignal<bool>) -> impl IntoView {
    let field = NodeRef::<Textarea>::new();
    let verified = RwSignal::new(None::<(String, License)>);
    let error = RwSignal::new(None::<String>);
    let busy = RwSignal::new(false);
    Effect::new(move |_| {
        if !open.get() {
            verified.set(None);
            error.set(None);
            busy.set(false);
        }
    });
    let verify = move |_| {
        let token = field
            .get_untracked()
            .map(|f| f.value().split_whitespace().collect::<String>())
            .unwrap_or_default();
        if token.is_empty() {
            return error.set(Some("Paste the licence.".to_owned()));
        }
        if !token::is_complete_license(&token) {
            return error.set(Some("Invalid licence: paste the complete text.".to_owned()));
        }
        busy.set(true);
        spawn_local(async move {
            let body = json!({ "token": token }).to_string();
            let response = api::write(Method::POST, "/v1/license/verify", Some(&body), &[]).await;
            busy.set(false);
            match response.and_then(|text| api::parse::<License>(&text)) {
                Ok(license) => verified.set(Some((token, license))),
                Err(failure) => error.set(Some(failure.message())),
            }
        });
    };
    let install = move |token: String| {
        busy.set(true);
        spawn_local(async move {
            let body = json!({ "token": token }).to_string();
            let response = api::write(Method::PUT, "/v1/license", Some(&body), &[]).await;
            busy.set(false);
            match response {
                Ok(_) => {
                    open.set(false);
                    store.show_toast("Licence installed.".to_owned(), false);
                }
                Err(failure) => error.set(Some(failure.message())),
            }
        });
    };
    view! {
        <ModalDialog open title="Install a licence" wide=true>
            {move || match verified.get() {
                None => view! {
                    <label for="licence-text">"Licence text"</label>
                    <textarea id="licence-text" class="message mono" data-testid="licence-text" node_ref=field rows="6" required spellcheck="false" on:input=move |_| error.set(None)></textarea>
                    <p class="field-note" role="alert">{move || error.get()}</p>
                    <div class="dialog-foot">
                        <button type="button" class="button" on:click=move |_| open.set(false)>"Cancel"</button>
                        <button type="button" class="button primary" data-testid="verify-licence" prop:disabled=move || busy.get() on:click=verify>"Verify"</button>
                    </div>
                }.into_any(),
                Some((token, l)) => {
                    let (_, title, text) = verdict(store, &l);
                    view! {
                        <p><strong>{l.subscriber.clone().unwrap_or_default()} ", " {l.level.clone()} ", " {format::nodes(l.max_nodes)} "."</strong> " " {title}</p>
                        <p>{text}</p>
                        {(l.over_by > 0).then(|| view! { <p><strong>{format::nodes(l.over_by)} " over its limit:"</strong> " running nodes keep their seats, but no new ones can join."</p> })}
                        <p class="field-note" role="alert">{move || error.get()}</p>
                        <div class="dialog-foot">
                            <button type="button" class="button" on:click=move |_| open.set(false)>"Cancel"</button>
                            <button type="button" class="button primary" data-testid="confirm-licence" prop:disabled=move || busy.get() on:click=move |_| install(token.clone())>"Install"</button>
                        </div>
                    }.into_any()
                }
            }}
        </ModalDialog>
    }
}
