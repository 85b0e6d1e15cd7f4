//! What nodes report to the leader about keys, revocations and limits. It changes too fast for the log, and is kept in memory.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use krakend_domain::{
    AccessChange, AccessCommand, AccessList, ClusterState, Command, FleetName, HOUR_MS,
    MAX_ACCESS_BATCH, Millis, NodeId, NodeState,
};
use krakend_proto::node as wire;
use parking_lot::{Mutex, MutexGuard};

use super::{
    NodeServiceContext,
    limited_clients::LimitedClientTable,
    pending_usage::PendingUsage,
    session::sanitize,
    usage_cursors::{SampleUpload, UsageCursors},
};
use crate::{clock, propose::propose};

/// Beyond this number, the confirmations of nodes that are gone are dropped.
const MAX_CONFIRMATIONS: usize = 20_000;
/// A node that vanishes is remembered for this long, because it may still serve behind a partition.
const VANISHED_RETENTION_MS: u64 = 24 * HOUR_MS;
const MAX_RECOVERED_TEXT_BYTES: usize = 2_048;

struct Confirmation {
    cursor: wire::AccessCursor,
    node_name: String,
    /// When the node was last known to be a member or to wait for a seat.
    last_known_ms: Millis,
}

#[derive(Default)]
pub struct AccessReports {
    confirmed: Mutex<HashMap<NodeId, Confirmation>>,
    fleets: Mutex<BTreeMap<FleetName, FleetReports>>,
    /// All nodes report the same lost restrictions, and only the first report needs a log entry.
    recovering: tokio::sync::Mutex<()>,
    pub(super) usage_cursors: Mutex<UsageCursors>,
    /// Shared from the proposal of samples until their usage is counted. A stopping manager takes it
    /// exclusively, so that it acknowledges no usage after its last write.
    pub usage_intake: tokio::sync::RwLock<()>,
    /// The usage that was taken for the log, and is not in it yet.
    pub unwritten_usage: tokio::sync::Mutex<VecDeque<Command>>,
}

/// The usage that came with one statistics sample.
pub(super) struct SampleUsage {
    pub seq: u64,
    pub usage: Vec<wire::ApiKeyUsage>,
}

#[derive(Default)]
pub(super) struct FleetReports {
    usage: PendingUsage,
    pub limited: LimitedClientTable,
}

impl AccessReports {
    /// The revision of the fleet's list that a node has saved.
    pub(super) fn confirmed_revision(
        &self,
        state: &ClusterState,
        node: NodeId,
        fleet: &FleetName,
    ) -> Option<u64> {
        let (confirmed, group_id) = (self.confirmed.lock(), state.meta().group_id?);
        let cursor = &confirmed.get(&node)?.cursor;
        let is_same_list =
            cursor.group_id == group_id.as_bytes()[..] && cursor.fleet == fleet.as_str();
        let is_reverted = state
            .access_list(fleet)
            .is_reverted_from(cursor.revision, cursor.changed_ms);
        (is_same_list && !is_reverted).then_some(cursor.revision)
    }

    /// The id and name of each node that has confirmed a list of the fleet, and has not stopped in order since.
    pub(super) fn known_nodes(&self, fleet: &FleetName) -> Vec<(NodeId, String)> {
        let confirmed = self.confirmed.lock();
        let own = confirmed
            .iter()
            .filter(|it| it.1.cursor.fleet == fleet.as_str());
        own.map(|(id, it)| (*id, it.node_name.clone())).collect()
    }

    /// Forgets a node that has stopped in order, and whose record the state does not retain.
    pub(super) fn forget_stopped(&self, state: &ClusterState, node: NodeId) {
        if state.is_ephemeral(node) {
            self.confirmed.lock().remove(&node);
        }
    }

    pub(super) fn fleets(&self) -> MutexGuard<'_, BTreeMap<FleetName, FleetReports>> {
        self.fleets.lock()
    }

    /// Adds the usage of committed samples, unless it was added before.
    pub(super) fn add_sample_usage(
        &self,
        state: &ClusterState,
        upload: SampleUpload,
        samples: Vec<SampleUsage>,
    ) {
        let Some(node) = state.node(upload.node_id) else {
            return;
        };
        for SampleUsage { seq, usage } in samples {
            if !self.usage_cursors.lock().advance(upload, seq) {
                continue;
            }
            let report = wire::AccessReport {
                usage,
                names_endpoints: true,
                ..wire::AccessReport::default()
            };
            let list = state.access_list(&node.fleet);
            let mut fleets = self.fleets();
            let reports = fleets.entry(node.fleet.clone()).or_default();
            reports
                .usage
                .add(&list, &report, clock::group_time_ms(state));
        }
    }

    /// Takes one batch of usage of each fleet, which bounds the rate of the log.
    pub fn take_usage(&self, state: &ClusterState, now: Millis) -> Vec<Command> {
        let mut fleets = self.fleets();
        fleets.retain(|name, _| state.fleet(name).is_some());
        let mut commands = Vec::new();
        for (fleet, reports) in fleets.iter_mut() {
            reports.limited.expire(now);
            let mut add = |change| commands.push(access_command(fleet, change, String::new()));
            let lifetimes = reports.usage.take_lifetimes();
            if !lifetimes.is_empty() {
                add(AccessChange::RecordUsage(lifetimes));
            }
            let days = reports
                .usage
                .take_days(|slot| state.usage_slot_bytes(fleet, slot));
            if !days.is_empty() {
                add(AccessChange::RecordDailyUsage(days));
            }
        }
        commands
    }
}

impl FleetReports {
    fn add(&mut self, list: &AccessList, report: &wire::AccessReport, now: Millis) {
        self.usage.add(list, report, now);
        self.limited.add(&report.limited, now);
    }
}

pub fn access_command(fleet: &FleetName, change: AccessChange, by: String) -> Command {
    let fleet = fleet.clone();
    Command::Access(Box::new(AccessCommand { fleet, change, by }))
}

/// Forgets the nodes that vanished long ago.
pub fn expire_confirmations(context: &NodeServiceContext, state: &ClusterState, now: Millis) {
    context
        .sessions
        .access
        .usage_cursors
        .lock()
        .retain_known_nodes(state);
    let waiters: HashSet<_> = context.sessions.seatless().keys().copied().collect();
    context.sessions.access.confirmed.lock().retain(|id, it| {
        if waiters.contains(id)
            || state
                .node(*id)
                .is_some_and(|it| it.state != NodeState::Removed)
        {
            it.last_known_ms = now;
        }
        now.abs_diff(it.last_known_ms) < VANISHED_RETENTION_MS
    });
}

pub(super) fn confirm(context: &NodeServiceContext, node: NodeId, cursor: wire::AccessCursor) {
    let (name, last_known_ms) = context.group.inspect(|state| {
        (
            state.node_name(node).map(str::to_owned),
            clock::group_time_ms(state),
        )
    });
    let node_name = name
        .or_else(|| context.sessions.waiter_name(node))
        .unwrap_or_else(|| node.to_prefixed_string());
    let mut confirmed = context.sessions.access.confirmed.lock();
    if confirmed.len() >= MAX_CONFIRMATIONS {
        let (state, waiters) = (context.group.stale().state, context.sessions.seatless());
        confirmed.retain(|id, _| state.node(*id).is_some() || waiters.contains_key(id));
    }
    // A copy does not retain the buffer of the session.
    let cursor = wire::AccessCursor {
        group_id: cursor.group_id.iter().take(16).copied().collect(),
        fleet: sanitize(&cursor.fleet, 64),
        ..cursor
    };
    confirmed.insert(
        node,
        Confirmation {
            cursor,
            node_name,
            last_known_ms,
        },
    );
}

/// A node repeats its lost restrictions until the group has them, so a failed proposal needs no retry here.
pub(super) async fn receive(
    context: &NodeServiceContext,
    node: NodeId,
    fleet: &FleetName,
    report: wire::AccessReport,
) {
    let reports = &context.sessions.access;
    let list = || {
        context
            .group
            .inspect(|state| (state.access_list(fleet), clock::group_time_ms(state)))
    };
    let (current, now) = list();
    reports
        .fleets()
        .entry(fleet.clone())
        .or_default()
        .add(&current, &report, now);
    if report.retained.is_empty() {
        return;
    }
    let Ok(_recovering) = reports.recovering.try_lock() else {
        return;
    };
    let (current, now) = list();
    let retained = report.retained.into_iter().take(MAX_ACCESS_BATCH);
    let retained = retained
        .filter(|it| prost::Message::encoded_len(it) <= MAX_RECOVERED_TEXT_BYTES || is_key(it));
    let lost = retained.filter_map(wire::AccessEntry::into_entry);
    let lost: Vec<_> = lost
        .filter(|it| it.is_lost_restriction(current.get(&it.digest).map(|it| &it.entry), now))
        .collect();
    if lost.is_empty() {
        return;
    }
    let name = context
        .group
        .inspect(|state| state.node_name(node).map(str::to_owned));
    let by = name.unwrap_or_else(|| node.to_prefixed_string());
    if let Err(error) = propose(
        &context.group,
        access_command(fleet, AccessChange::Recover(lost), by),
    )
    .await
    {
        tracing::debug!("cannot adopt a node's revocations: {error}");
    }
}

fn is_key(entry: &wire::AccessEntry) -> bool {
    matches!(entry.subject, Some(wire::access_entry::Subject::ApiKey(_)))
}
