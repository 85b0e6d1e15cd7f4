//! The page about the Raft group: quorum, replication lag, leader history, and the consequences of losing managers.

mod actions;
mod charts;
mod help;
mod replication_table;

use crate::data::api::RequestError;
use crate::data::resource;
use crate::data::store::{AppStore, RemoteData};
use crate::pages::nodes::row::{latency, no_data, with_unit};
use crate::pure::event::{self, StatusMark};
use crate::pure::{clock, format, nodes};
use crate::ui::cell;
use crate::ui::layout::PageHeader;
use crate::ui::mark::MarkIcon;
use krakend_api::{EventKind, EventList, GroupStatus, KeyringStatus, ManagerRole, Measurements};
use leptos::prelude::*;

const MAX_EVENTS: usize = 6;
/// The URL of the events about the group itself. It filters by kind, because many token or node events would push these out of
/// the newest page.
const GROUP_EVENTS_URL: &str = "/v1/events?history=true&limit=1000&consistency=stale&kind=group_formed,group_restored,group_recovered,leader_elected,leadership_transferred,manager_joined,manager_promoted,manager_removed,manager_moved,feature_level_raised,secret_rotated,gossip_keys_changed,clock_held,clock_confirmed,clock_reset,clock_off,clock_right,backup_failed,backup_saved";

/// The page that shows the managers and the health of their Raft group.
#[component]
pub fn ManagersPage(store: AppStore) -> impl IntoView {
    let group = Signal::derive(move || {
        store.status.with(|s| {
            s.value.as_ref().map_or_else(String::new, |s| {
                format!("group {}", format::short_id(&s.group_id))
            })
        })
    });
    let is_leaderless = Memo::new(move |_| {
        store
            .status
            .with(|s| s.value.as_ref().is_some_and(|s| s.leader_id.is_none()))
    });
    let events = resource::polled::<EventList>(store, || GROUP_EVENTS_URL.to_owned());
    let measured =
        resource::polled::<Measurements>(store, || "/v1/measurements?consistency=stale".to_owned());
    let parts = move || {
        if is_leaderless.get() {
            view! { <help::RecoveryGuide store /> }.into_any()
        } else {
            view! {
                <div class="row row-thirds">
                    <charts::LastHourChart store measured events title="Commit latency, ms" context="p99, last hour" series=charts::commit_latency_series />
                    <charts::LastHourChart store measured events title="Entries behind the leader" context="last hour" series=charts::replication_lag_series />
                    <charts::LeadersCell store events />
                </div>
                <div class="row row-thirds">
                    <GossipCell store measured />
                    <help::FailureScenarios store />
                    <GroupEvents store events />
                </div>
            }
            .into_any()
        }
    };
    let (status, managers) = (
        cell::missing_state(store.status),
        cell::missing_state(store.managers),
    );
    // Show a placeholder until both the status and the managers have loaded, instead of misleading zeros.
    let missing = Memo::new(move |_| status.get().or_else(|| managers.get()));
    view! {
        <PageHeader store title="Managers" context=group actions=view! { <actions::GroupActions store /> }.into_any() />
        {move || match missing.get() {
            Some(failure) => view! { <div class="cell">{cell::placeholder(failure.as_ref())}</div> }.into_any(),
            None => view! { <GroupHealth store measured events /> <replication_table::ReplicationTable store is_leaderless /> {parts} }.into_any(),
        }}
    }
}

fn verdict(s: &GroupStatus, behind: Option<(String, u64)>) -> (StatusMark, String, String, bool) {
    let needed = s.voters / 2 + 1;
    if s.leader_id.is_none() {
        return (
            StatusMark::ManagerUnreachable,
            format!("No leader: {needed} of {} managers must be connected.", s.voters),
            "Nodes keep serving on their leases. Changes are blocked until enough managers are back.".to_owned(),
            true,
        );
    }
    let lag_text = match behind {
        Some((name, n)) if n > 100 => {
            format!(" {name} is {} entries behind.", format::integer(n))
        }
        _ if s.reachable_voters < s.voters => {
            " Those that are reachable are up to date.".to_owned()
        }
        _ => " All are up to date.".to_owned(),
    };
    let quorum_text = format!(
        "{} {}, {needed} {} needed to write.",
        s.voters,
        if s.voters == 1 { "voter" } else { "voters" },
        if needed == 1 { "is" } else { "are" }
    );
    let missing = s.voters.saturating_sub(s.reachable_voters);
    let title = match (missing, s.can_lose) {
        (0, 0) => "Healthy, but no manager can fail.".to_owned(),
        (0, n) => format!("Healthy. {} can fail.", format::managers(n)),
        (m, n) => {
            let verb = if m == 1 { "is" } else { "are" };
            let more = match n {
                0 => "No more can fail.".to_owned(),
                n => format!("{n} more can fail."),
            };
            format!("{} {verb} unreachable. {more}", format::managers(m))
        }
    };
    let mark = if missing > 0 {
        StatusMark::Unreachable
    } else {
        StatusMark::Applied
    };
    (mark, title, format!("{quorum_text}{lag_text}"), false)
}

#[component]
fn GroupHealth(
    store: AppStore,
    measured: RwSignal<RemoteData<Measurements>>,
    events: RwSignal<RemoteData<EventList>>,
) -> impl IntoView {
    let behind = move || {
        store.managers.with(|m| {
            let known = m
                .value
                .iter()
                .flatten()
                .filter_map(|m| Some((m.name.clone(), m.behind?)));
            known.max_by_key(|(_, n)| *n)
        })
    };
    let health = Memo::new(move |_| {
        store
            .status
            .with(|s| s.value.as_ref().map(|s| verdict(s, behind())))
    });
    let leader = move || {
        store.status.with(|s| {
            s.value
                .as_ref()
                .map(|s| s.leader_name.clone().unwrap_or_else(|| "none".to_owned()))
        })
    };
    let since = move || {
        let at = events.with(|e| {
            let mut events = e.value.iter().flat_map(|e| &e.events);
            let elected = events.find(|e| e.kind == EventKind::LeaderElected);
            elected.and_then(|e| clock::parse(&e.time))
        });
        let term = store
            .status
            .with(|s| s.value.as_ref().map(|s| s.term))
            .unwrap_or_default();
        match at {
            Some(at) => format!(
                "term {term}, for {}",
                format::duration(store.clock_ms.get() - at)
            ),
            None => format!("term {term}"),
        }
    };
    let read = move |read: fn(&Measurements) -> AnyView| {
        move || measured.with(|m| m.value.as_ref().map(read))
    };
    let snapshot = move || {
        measured.with(|m| {
            let m = m.value.as_ref()?;
            let at = clock::parse(m.snapshot_at.as_deref()?)?;
            Some(format!(
                "snapshot {} ago, index {}",
                format::duration_short(store.clock_ms.get() - at),
                format::integer(m.snapshot_index?)
            ))
        })
    };
    view! {
        {move || health.get().map(|(mark, title, text, bad)| view! {
            <div class="row row-group" class:lost=bad>
                <section class="cell verdict-cell" class:bad=bad>
                    <MarkIcon mark />
                    <div><h2 data-testid="group-verdict">{title}</h2><p>{text}</p></div>
                </section>
                <dl class="cell figure"><dt>"Leader"</dt><dd>{leader}</dd><dd class="more-fact">{since}</dd></dl>
                <dl class="cell figure"><dt>"Commit"</dt><dd data-testid="commit-p99">{read(|m| latency(m.commit_p99_ms))} <span class="unit">", p99"</span></dd><dd class="more-fact">{read(|m| m.entries_per_s.map_or_else(no_data, |n| format!("{} entries/s, fsync included", format::rate(n)).into_any()))}</dd></dl>
                <dl class="cell figure"><dt>"Applied state"</dt><dd>{read(|m| { let (value, unit) = format::byte_parts(m.state_bytes as f64); with_unit(value, unit) })}</dd><dd class="more-fact">{move || snapshot().unwrap_or_else(|| "no snapshot yet".to_owned())}</dd></dl>
            </div>
        })}
    }
}

#[component]
fn GossipCell(store: AppStore, measured: RwSignal<RemoteData<Measurements>>) -> impl IntoView {
    let ring =
        resource::polled::<KeyringStatus>(store, || "/v1/keyring?consistency=stale".to_owned());
    // The keyring names nodes of every fleet, so a token with fleets does not see it.
    let is_hidden = move || {
        ring.with(|ring| {
            ring.failure
                .as_ref()
                .is_some_and(RequestError::is_forbidden)
        })
    };
    let members = move || {
        let managers = store
            .managers
            .with(|m| m.value.as_ref().map_or(0, Vec::len));
        let nodes = store
            .nodes
            .with(|n| n.value.as_deref().map(nodes::count_members));
        let nodes = nodes.map(|n| format::nodes(u32::try_from(n).unwrap_or(u32::MAX)));
        let managers = Some(format::managers(
            u32::try_from(managers).unwrap_or(u32::MAX),
        ));
        let members = managers.into_iter().chain(nodes);
        members.collect::<Vec<_>>().join(", ")
    };
    let count = move || {
        let (nodes_active, unreachable, down) = store.status.with(|s| {
            s.value.as_ref().map_or((0, 0, 0), |s| {
                (s.nodes_active, s.nodes_unreachable, s.nodes_down)
            })
        });
        let managers = store.managers.with(|m| {
            let all = m.value.iter().flatten();
            all.filter(|m| m.role != ManagerRole::Unreachable).count()
        });
        let unreachable_managers = store
            .managers
            .with(|m| m.value.as_ref().map_or(0, Vec::len))
            - managers;
        (
            u32::try_from(managers).unwrap_or(0) + nodes_active,
            unreachable,
            down + u32::try_from(unreachable_managers).unwrap_or(0),
        )
    };
    let blocked = move || {
        store.nodes.with(|n| {
            n.value
                .iter()
                .flatten()
                .filter(|n| n.gossip_blocked_since.is_some())
                .map(|n| n.name.clone())
                .collect::<Vec<_>>()
        })
    };
    view! {
        <section class="cell" aria-labelledby="gossip-title">
            <div class="cell-head">
                <h2 id="gossip-title">"Gossip"</h2>
                <span class="grow"></span>
                <span class="legend"><MarkIcon mark=StatusMark::Active /> {move || count().0} " alive"</span>
                <span class="legend"><MarkIcon mark=StatusMark::Unreachable /> {move || count().1} " unreachable"</span>
                <span class="legend"><MarkIcon mark=StatusMark::Down /> {move || count().2} " down"</span>
            </div>
            <dl class="pairs tall">
                <div><dt>"Members"</dt><dd>{members}</dd></div>
                {move || { let names = blocked(); (!names.is_empty()).then(|| view! { <div><dt>"UDP blocked"</dt><dd>{names.join(", ")}</dd></div> }) }}
            </dl>
            {cell::remote(measured, gossip_metrics)}
            <Show when=move || !is_hidden()>{cell::remote(ring, move |ring: &KeyringStatus| key_summary(store, ring))}</Show>
        </section>
    }
}

fn gossip_metrics(m: &Measurements) -> impl IntoView + use<> {
    let packets = match (m.packets_refused, m.packets_replayed) {
        (0, 0) => "none".to_owned(),
        (0, n) => format!("{} replays", format::integer(n)),
        (refused, replayed) => format!(
            "{}, and {} replays",
            format::integer(refused),
            format::integer(replayed)
        ),
    };
    let propagation_ms = m.spread_p99_ms.map(|ms| ms as f64);
    view! {
        <dl class="pairs tall after">
        <div><dt>"Probe round trip"</dt><dd>"p50 " {latency(m.probe_p50_ms)} ", p99 " {latency(m.probe_p99_ms)}</dd></div>
        <div title="From the first manager to the last that learns that a member is gone"><dt>"Propagation time"</dt><dd>{propagation_ms.map(|_| "p99 ")} {latency(propagation_ms)}</dd></div>
        <div><dt>"Packets rejected"</dt><dd>{packets} " in 24 h"</dd></div>
        </dl>
    }
}

fn key_summary(store: AppStore, ring: &KeyringStatus) -> impl IntoView + use<> {
    let used = ring.keys.iter().find(|k| k.in_use);
    let since = used
        .and_then(|k| k.installed.as_deref().and_then(clock::parse))
        .map(|at| {
            format!(
                ", primary since {}",
                store.zone().format_day(at, store.now_ms())
            )
        });
    let key_summary = if ring.keys.len() == 1 {
        "1 key".to_owned()
    } else {
        format!("{} keys", ring.keys.len())
    };
    let waiting = (!ring.waiting_for.is_empty())
        .then(|| format!("; {} missing the newest keys", ring.waiting_for.join(", ")));
    view! { <dl class="pairs tall after"><div title=format!("In use: {}", ring.in_use)><dt>"Key ring"</dt><dd>{key_summary} {since} {waiting}</dd></div></dl> }
}

#[component]
fn GroupEvents(store: AppStore, events: RwSignal<RemoteData<EventList>>) -> impl IntoView {
    view! {
        <section class="cell" aria-labelledby="group-events-title">
            <div class="cell-head"><h2 id="group-events-title">"Group events"</h2> <span class="grow"></span> <a href="/events?kind=group">"All events"</a></div>
            {cell::remote(events, move |events: &EventList| {
                let rows = events.events.iter().take(MAX_EVENTS).map(|e| {
                    let at = clock::parse(&e.time);
                    let time = at.map(|at| store.zone().format_event_time(at, store.now_ms()));
                    view! { <li><time title=at.map(clock::format_utc)>{time}</time> <MarkIcon mark=event::mark(e.kind) /> <span title=e.message.clone()>{e.message.clone()}</span></li> }
                }).collect_view();
                view! { <ul class="rows event-rows">{rows}</ul> }
            })}
        </section>
    }
}
