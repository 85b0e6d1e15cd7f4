//! The overview's cell for the licence and its seat usage.

use crate::data::store::AppStore;
use crate::pure::event::StatusMark;
use crate::pure::{clock, format};
use crate::ui::cell;
use crate::ui::mark::MarkIcon;
use krakend_api::{License, LicenseState, NodeState};
use leptos::prelude::*;

/// Up to this many seats get a box each. More are drawn proportionally.
const MAX_BOXES: u32 = 30;
const WIDTH: f64 = 320.0;

/// Shows the licence's state, the days left and the seats in use.
#[component]
pub fn LicenseCell(store: AppStore) -> impl IntoView {
    let owner = move || {
        store.license.with(|l| {
            let l = l.value.as_ref()?;
            Some(match &l.subscriber {
                Some(name) => format!("{name}, {}", l.level),
                None => "none installed".to_owned(),
            })
        })
    };
    let inactive = Memo::new(move |_| count_inactive_seats(store));
    let open = move || {
        let is_expiring =
            |l: &License| matches!(l.state, LicenseState::Expiring | LicenseState::Grace);
        let is_expiring = store
            .license
            .with(|l| l.value.as_ref().is_some_and(is_expiring));
        if is_expiring { "Renew" } else { "Open" }
    };
    view! {
        <section class="cell" aria-labelledby="licence-title">
            <div class="cell-head">
                <h2 id="licence-title">"Licence"</h2>
                <span class="context">{owner}</span>
                <span class="grow"></span>
                <a href="/licence">{open}</a>
            </div>
            {cell::remote(store.license, move |license: &License| body(store, license, inactive.get()))}
        </section>
    }
}

/// Counts the seats that are held by nodes that are not active.
fn count_inactive_seats(store: AppStore) -> u32 {
    store.nodes.with(|nodes| {
        let nodes = nodes.value.iter().flatten();
        let held = nodes.filter(|n| n.holds_seat && n.state != NodeState::Active);
        u32::try_from(held.count()).unwrap_or(0)
    })
}

fn body(store: AppStore, license: &License, inactive: u32) -> impl IntoView + use<> {
    let (number, unit) = match (license.state, license.days_left) {
        (LicenseState::Free, _) => (
            format::integer(license.free_max_nodes.into()),
            "nodes without a licence".to_owned(),
        ),
        (_, Some(days)) => (
            format::integer(days.unsigned_abs()),
            if days < 0 {
                "days since it expired"
            } else {
                "days left"
            }
            .to_owned(),
        ),
        (_, None) => (
            format::integer(license.max_nodes.into()),
            "seats, never expires".to_owned(),
        ),
    };
    let (mark, label, tone) = match license.state {
        LicenseState::Valid => (StatusMark::Applied, "valid", "tag ok"),
        LicenseState::Expiring => (StatusMark::Expiring, "expiring", "tag warn"),
        LicenseState::Grace => (StatusMark::Expiring, "grace period", "tag warn"),
        LicenseState::Free => (StatusMark::Pending, "free", "tag"),
    };
    let mut use_text =
        format::n_of_m(license.seats_used.into(), license.max_nodes.into()) + " in use";
    if license.over_by > 0 {
        let over = format::integer(license.over_by.into());
        use_text += &format!(", {over} over the limit: new nodes cannot join");
    }
    let text = expiry_note(store, license);
    view! {
        <p class="leading">
            <strong><a class="title-link" href="/licence">{number}</a></strong>
            <span class="unit">{unit}</span>
            <span class="grow"></span>
            <span class=tone><MarkIcon mark /> {label}</span>
        </p>
        <p class="seats-head"><span>"Seats"</span> <a class="title-link" href="/licence">{use_text.clone()}</a></p>
        {seat_boxes(license, inactive, use_text)}
        <p class="note">{text}</p>
        {verification_warning(license).map(|text| view! { <p class="note"><MarkIcon mark=StatusMark::Unreachable /> {text}</p> })}
    }
}

/// Returns a warning that names the managers whose key failed to verify the licence, if there are any.
fn verification_warning(license: &License) -> Option<String> {
    let failed = license.checks.iter().filter(|it| it.problem.is_some());
    let names: Vec<_> = failed.map(|it| it.manager.as_str()).collect();
    (!names.is_empty()).then(|| {
        format!(
            "Verification failed on {}. See the alarms.",
            names.join(", ")
        )
    })
}

/// Describes the upcoming expiry and grace period, and their effects.
fn expiry_note(store: AppStore, license: &License) -> String {
    let day = |text: &Option<String>| {
        let at = text.as_deref().and_then(clock::parse)?;
        Some(store.zone().format_day(at, store.now_ms()))
    };
    let free = format!(
        "the free limit of {}",
        format::nodes(license.free_max_nodes)
    );
    match (
        license.state,
        day(&license.expires_at),
        day(&license.grace_ends_at),
    ) {
        (LicenseState::Free, ..) => "Running nodes keep serving traffic.".to_owned(),
        (LicenseState::Grace, _, Some(end)) => {
            format!("Grace period until {end}, then {free}. Traffic is not affected.")
        }
        (_, Some(end), Some(grace)) => {
            format!(
                "Expires {end}, then grace period until {grace}, then {free}. Traffic is not affected."
            )
        }
        (_, Some(end), None) => format!("Expires {end}, then {free}. Traffic is not affected."),
        _ => String::new(),
    }
}

fn seat_boxes(license: &License, inactive: u32, label: String) -> impl IntoView + use<> {
    let total = license.max_nodes.max(license.seats_used).max(1);
    let active = license.seats_used.saturating_sub(inactive);
    let boxes = total.min(MAX_BOXES);
    let step = WIDTH / f64::from(boxes);
    let rects = (0..boxes)
        .map(|i| {
            let class = match i * total / boxes {
                at if at < active => "box seat",
                at if at < license.seats_used => "box silent",
                _ => "box free",
            };
            view! { <rect class=class x=f64::from(i) * step + 0.5 y="0.5" width=(step - 4.0).max(2.0) height="7" rx="2" /> }
        })
        .collect_view();
    view! { <svg class="track" viewBox="0 0 320 8" preserveAspectRatio="none" role="img" aria-label=label>{rects}</svg> }
}
