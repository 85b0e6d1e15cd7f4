//! The table of managers, which shows their replication progress on a shared axis of log indexes.

use super::actions::ManagerMenu;
use crate::data::store::AppStore;
use crate::pages::nodes::row::{latency, no_data};
use crate::pure::event::StatusMark;
use crate::pure::format;
use crate::pure::log_axis::LogIndexAxis as IndexAxis;
use crate::pure::sort::SortExt;
use crate::pure::status_label;
use crate::ui::mark::MarkIcon;
use krakend_api::{Manager, ManagerRole};
use leptos::prelude::*;

const WIDTH: f64 = 520.0;
const LAG_WARNING_ENTRIES: u64 = 100;
/// An fsync p99 above this is highlighted, because a slow disk delays every write whose quorum needs it.
const SLOW_FSYNC_MS: f64 = 20.0;

/// The table of managers with their replication bars. Without a leader the progress is unknown, so each manager's last error is
/// shown instead.
#[component]
pub fn ReplicationTable(store: AppStore, is_leaderless: Memo<bool>) -> impl IntoView {
    let axis = Memo::new(move |_| {
        let applied = store
            .status
            .with(|s| s.value.as_ref().map_or(0, |s| s.applied_index));
        store
            .managers
            .with(|m| IndexAxis::new(m.value.as_deref().unwrap_or_default(), applied))
    });
    let legend = [
        (StatusMark::Leader, "leader"),
        (StatusMark::Follower, "follower"),
        (StatusMark::Learner, "learner"),
        (StatusMark::ManagerUnreachable, "unreachable"),
    ]
    .map(|(mark, label)| view! { <span class="legend"><MarkIcon mark /> {label}</span> })
    .into_iter()
    .collect_view();
    let ticks = move || {
        axis.get()
            .ticks()
            .into_iter()
            .map(
                |(share, label)| view! { <text class="axis" x=share * WIDTH y="12">{label}</text> },
            )
            .collect_view()
    };
    let last = move || {
        let axis = axis.get();
        (axis.bar(axis.last).end * WIDTH, format::integer(axis.last))
    };
    let head = move || {
        if is_leaderless.get() {
            return "Last error".into_any();
        }
        view! { <span class="reader">"Log"</span><svg class="ruler-axis" viewBox="0 0 520 16" preserveAspectRatio="xMinYMid meet" aria-hidden="true">{ticks} <text class="axis axis-y strong" x=move || last().0 y="12">{move || last().1}</text></svg> }.into_any()
    };
    let opened = RwSignal::new(None::<String>);
    // Freeze the rows while a menu is open. Re-rendering them would replace or move the menu under the pointer.
    let displayed = Memo::new(move |previous: Option<&Vec<Manager>>| match previous {
        Some(previous) if opened.with(Option::is_some) => previous.clone(),
        _ => store.managers.with(|m| m.value.clone().unwrap_or_default()),
    });
    let rows = move || {
        displayed.with(|managers| {
            let mut sorted: Vec<&Manager> = managers.iter().collect();
            sorted.order_by(|a, b| {
                let is_not_leader = |m: &Manager| m.role != ManagerRole::Leader;
                is_not_leader(a)
                    .cmp(&is_not_leader(b))
                    .then_with(|| a.name.cmp(&b.name))
            });
            sorted
                .into_iter()
                .map(|m| row(store, m, axis.get_untracked(), is_leaderless.get(), opened))
                .collect_view()
        })
    };
    let description = move || {
        let axis = axis.get();
        format!(
            "newest {} entries; hatched: not yet replicated",
            format::integer(axis.last - axis.from)
        )
    };
    view! {
        <section class="ruler" aria-labelledby="ruler-title">
            <div class="cell-head"><h2 id="ruler-title">"Replicated log"</h2> <span class="context">{description}</span> <span class="grow"></span> {legend}</div>
            <table class="table managers-table">
                <thead><tr>
                    <th scope="col">"Manager"</th>
                    <th scope="col" class="c-ruler">{head}</th>
                    <th scope="col" class="number">"Last index"</th><th scope="col" class="number">"Behind"</th><th scope="col" class="number hide-phone">"Lag"</th><th scope="col" class="number hide-phone">"fsync p99"</th><th scope="col" class="number hide-phone">"Last contact"</th><th><span class="reader">"Actions"</span></th>
                </tr></thead>
                <tbody>{rows}</tbody>
            </table>
        </section>
    }
}

fn row(
    store: AppStore,
    manager: &Manager,
    axis: IndexAxis,
    leaderless: bool,
    opened: RwSignal<Option<String>>,
) -> impl IntoView + use<> {
    let (icon, label) = status_label::for_manager(manager.role);
    let is_unreachable = manager.role == ManagerRole::Unreachable;
    let is_lagging = manager.behind.is_some_and(|n| n > LAG_WARNING_ENTRIES);
    // A former leader still knows the others' matched indexes, but without a leader this column shows their last errors.
    let bar = manager.matched_index.filter(|_| !leaderless).map(|index| {
        let mark = axis.bar(index);
        let (matched, end) = (mark.matched * WIDTH, mark.end * WIDTH);
        let is_leader = manager.role == ManagerRole::Leader;
        view! {
            <rect class="rest" x="0" y="8" width=WIDTH height="8" rx="2" />
            <rect class=if is_leader { "has leads" } else { "has" } x="0" y="8" width=matched height="8" rx="2" />
            {(end - matched > 1.0).then(|| view! { <rect x=matched y="8" width=end - matched height="8" fill="url(#hatch-warn)" /> })}
            <rect class="tick" x=matched - 0.8 y="3" width="1.6" height="18" />
        }
    });
    let sentence = match manager.matched_index {
        Some(index) => format!("log up to {}", format::integer(index)),
        None => "log not known to this manager".to_owned(),
    };
    let log = match &manager.last_error {
        Some(error) if bar.is_none() => view! { <code data-testid="said">{error.clone()}</code> }.into_any(),
        _ => view! { <svg class="ruler-bar" viewBox="0 0 520 24" preserveAspectRatio="none" role="img" aria-label=sentence>{bar}</svg> }.into_any(),
    };
    let last_contact = match manager.heard_ms {
        _ if manager.role == ManagerRole::Leader => "itself".into_any(),
        Some(ms) => format!("{} ago", format::elapsed(ms)).into_any(),
        None => no_data(),
    };
    let description = format!("API {}, version {}", manager.http_address, manager.version);
    view! {
        <tr data-testid="manager" data-name=manager.name.clone() data-role=label>
            <td class="c-manager" title=description><MarkIcon mark=icon /> <strong>{manager.name.clone()}</strong> <span class="role" class:bad=is_unreachable>{label}</span> {(!manager.voter).then_some(", non-voter")}<code>{manager.raft_address.clone()}</code></td>
            <td class="c-ruler">{log}</td>
            <td class="number">{manager.matched_index.map_or_else(no_data, |i| format::integer(i).into_any())}</td>
            <td class="number" class:outlier=is_lagging>{manager.behind.map_or_else(no_data, |n| format::integer(n).into_any())}</td>
            <td class="number hide-phone">{latency(manager.lag_ms.map(|ms| ms as f64))}</td>
            <td class="number hide-phone">{fsync(manager.fsync_p99_ms)}</td>
            <td class="number hide-phone">{last_contact}</td>
            <td class="c-menu"><ManagerMenu store manager=manager.clone() opened /></td>
        </tr>
    }
}

fn fsync(p99_ms: Option<f64>) -> AnyView {
    match p99_ms {
        Some(ms) if ms > SLOW_FSYNC_MS => {
            view! { <span class="beyond"><MarkIcon mark=StatusMark::Unreachable /> <strong>{latency(p99_ms)}</strong></span> }.into_any()
        }
        _ => latency(p99_ms),
    }
}
