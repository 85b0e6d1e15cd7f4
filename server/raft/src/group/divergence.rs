//! Detects state divergence between managers. The leader periodically writes an entry at which every manager hashes its whole
//! state, and then compares the hashes. A manager that differs from the majority is quarantined: it rejects reads, does not lead,
//! and requests a restart, during which it rebuilds its state from the other managers.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Weak,
    time::Duration,
};

use krakend_domain::Command;
use krakend_storage::{FileError, write_atomic};

use super::{AlarmKind, GroupInner};
use crate::{
    network::{StateHashReply, StateHashRequest},
    rt::{self, Instant},
    store::StateHash,
    types::{GroupMember, MemberId},
};

/// Marker file in the data directory of a quarantined manager. Contains the reason.
const DIVERGED_MARKER: &str = "diverged.txt";
/// Marker file that is written to the data directory when a diverged state is discarded.
const REBUILT_MARKER: &str = "rebuilt.txt";
/// If a manager diverges again within this time of a rebuild, another restart will not help, so it waits for an operator.
const MIN_REBUILD_INTERVAL: Duration = Duration::from_secs(3_600);
/// A state up to this size is hashed at every interval.
const LARGE_STATE_BYTES: u64 = 16 * 1024 * 1024;
const MAX_COMPARISON_INTERVAL: Duration = Duration::from_secs(3_600);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// A large state takes some seconds to hash.
const HASH_TIMEOUT: Duration = Duration::from_secs(30);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const HASH_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Whether this manager was quarantined before it last stopped.
pub(super) fn is_marked_diverged(dir: &Path) -> bool {
    marker_path(dir).exists()
}

/// Removes the quarantine marker and records the rebuild, after the diverged state has been discarded.
pub(super) fn mark_rebuilt(dir: &Path) -> Result<(), FileError> {
    write_atomic(
        &dir.join(REBUILT_MARKER),
        b"this manager's state had diverged and was rebuilt\n",
    )?;
    let path = marker_path(dir);
    match std::fs::remove_file(&path) {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => Err(FileError {
            action: "remove",
            path,
            source,
        }),
        _ => Ok(()),
    }
}

/// Whether the state was rebuilt within the last hour. A modification time in the future counts as recent.
fn was_rebuilt_recently(dir: &Path) -> bool {
    let modified = std::fs::metadata(dir.join(REBUILT_MARKER)).and_then(|it| it.modified());
    modified.is_ok_and(|modified| {
        modified
            .elapsed()
            .map_or(true, |age| age < MIN_REBUILD_INTERVAL)
    })
}

fn marker_path(dir: &Path) -> PathBuf {
    dir.join(DIVERGED_MARKER)
}

/// Compares the states while this manager is the leader, at most once per `interval`. A quarantined manager transfers leadership
/// instead, regardless of how it became leader.
pub(super) async fn run(inner: Weak<GroupInner>, interval: Duration) {
    let mut next = Instant::now() + interval;
    let mut compared_at = Instant::now();
    let mut compared_offset = None;
    loop {
        rt::sleep(POLL_INTERVAL.min(interval)).await;
        let Some(inner) = inner.upgrade() else { return };
        if inner.is_quarantined() {
            inner.step_down().await;
            continue;
        }
        if Instant::now() < next {
            continue;
        }
        if inner.is_leader()
            && let Ok(log) = inner.log.summary().await
        {
            let logged_bytes = compared_offset.map(|offset| log.end_offset.saturating_sub(offset));
            if is_comparison_due(
                inner.write_behind.bytes(),
                logged_bytes,
                compared_at.elapsed(),
            ) {
                inner.compare_states().await;
                compared_at = Instant::now();
                compared_offset = Some(log.end_offset);
            }
        }
        next = Instant::now() + interval;
    }
}

/// A large state is hashed after as many bytes of log as it has itself, so that hashing costs a share of the work that changed it.
/// `logged_bytes` is `None` if this process has compared no states yet.
fn is_comparison_due(state_bytes: u64, logged_bytes: Option<u64>, elapsed: Duration) -> bool {
    state_bytes <= LARGE_STATE_BYTES
        || logged_bytes.is_none_or(|bytes| bytes >= state_bytes)
        || elapsed >= MAX_COMPARISON_INTERVAL
}

/// Returns the hash reported by more than half of the voters. Learners are compared against it, but do not count towards it.
fn majority_hash<'a>(
    hashes: impl Iterator<Item = (MemberId, &'a StateHash)>,
    voters: &BTreeSet<MemberId>,
) -> Option<StateHash> {
    let mut counts: BTreeMap<StateHash, usize> = BTreeMap::new();
    for (_, hash) in hashes.filter(|(id, _)| voters.contains(id)) {
        *counts.entry(*hash).or_default() += 1;
    }
    let majority = |(_, count): &(StateHash, usize)| *count > voters.len() / 2;
    counts.into_iter().find(majority).map(|(hash, _)| hash)
}

/// Equal hashes show that the divergence is over only if every voter responded, because a missing voter may be the diverged one.
fn all_voters_responded(responders: &BTreeSet<MemberId>, voters: &BTreeSet<MemberId>) -> bool {
    voters.is_subset(responders)
}

impl GroupInner {
    pub(crate) async fn compare_states(&self) {
        let deadline = Instant::now() + PROPOSE_TIMEOUT;
        let index = match self.propose(Command::CheckState, deadline).await {
            Ok(output) => output.index,
            Err(error) => return tracing::debug!(%error, "the states are not compared this time"),
        };
        let status = self.status();
        let members = status.members.iter().filter_map(|it| {
            let id = MemberId(it.id);
            self.find_member(id).map(|member| (id, member))
        });
        let hashes = self.collect_hashes(members.collect(), index).await;
        if hashes.iter().all(|(_, _, hash)| *hash == hashes[0].2) {
            let responders = hashes.iter().map(|(id, ..)| *id).collect();
            return self.record_agreement(index, &responders);
        }
        let reported = hashes.iter().map(|(id, _, hash)| (*id, hash));
        let Some(expected) = majority_hash(reported, &self.voters()) else {
            let message = format!(
                "the managers' states differ at entry {index}, and no majority has the same: take a backup of each data directory, then restore one"
            );
            tracing::error!("{message}");
            return self.alarms.raise(AlarmKind::StatesDiffer, message);
        };
        for (id, member, hash) in &hashes {
            if *hash != expected {
                self.notify_diverged(*id, member, index, expected).await;
            }
        }
    }

    fn record_agreement(&self, index: u64, responders: &BTreeSet<MemberId>) {
        let response_count = responders.len();
        tracing::debug!(
            index,
            answers = response_count,
            "the managers' states are the same"
        );
        if all_voters_responded(responders, &self.voters()) {
            self.alarms.clear(AlarmKind::StatesDiffer);
        }
    }

    /// Collects each member's state hash at `index`, omitting members that do not respond in time.
    async fn collect_hashes(
        &self,
        members: Vec<(MemberId, GroupMember)>,
        index: u64,
    ) -> Vec<(MemberId, GroupMember, StateHash)> {
        let requests = members.into_iter().map(|(id, member)| async move {
            let deadline = Instant::now() + HASH_TIMEOUT;
            while Instant::now() < deadline {
                if let Some(hash) = self.request_hash(id, &member, index, None).await {
                    return Some((id, member, hash));
                }
                rt::sleep(HASH_POLL_INTERVAL).await;
            }
            None
        });
        let responses = futures::future::join_all(requests).await;
        responses.into_iter().flatten().collect()
    }

    async fn request_hash(
        &self,
        id: MemberId,
        member: &GroupMember,
        index: u64,
        expected: Option<StateHash>,
    ) -> Option<StateHash> {
        let request = StateHashRequest { index, expected };
        if id == self.local.id() {
            return self.handle_hash(request).await.hash;
        }
        let response: Result<StateHashReply, _> = self
            .peers
            .send(
                &member.node.raft_address,
                Some((id, member.store_id)),
                &request,
                REQUEST_TIMEOUT,
                |mut client, request| async move { client.state_hash(request).await },
            )
            .await;
        response.ok()?.hash
    }

    async fn notify_diverged(
        &self,
        id: MemberId,
        member: &GroupMember,
        index: u64,
        expected: StateHash,
    ) {
        tracing::error!(
            manager = %id,
            name = member.node.name,
            index,
            "the state of this manager differs from the majority's: it is quarantined"
        );
        self.alarms.raise(
            AlarmKind::StatesDiffer,
            format!(
                "the state of manager {} ({id}) differs from the majority's at entry {index}: it is quarantined, restarts, and rebuilds its state from the others",
                member.node.name
            ),
        );
        // If the request is lost, the member is notified again after the next comparison.
        let _ = self.request_hash(id, member, index, Some(expected)).await;
    }

    /// Returns this manager's state hash to the leader. Quarantines this manager if the request carries a different majority
    /// hash.
    pub(crate) async fn handle_hash(&self, request: StateHashRequest) -> StateHashReply {
        let hash = self.shared.state_hashes.at(request.index);
        if let (Some(actual), Some(expected)) = (hash, request.expected)
            && actual != expected
        {
            self.quarantine(request.index).await;
        }
        StateHashReply { hash }
    }

    pub(super) async fn quarantine(&self, index: u64) {
        let message = format!(
            "the state of this manager differs from the majority's at entry {index}: it refuses reads and does not lead. It restarts automatically and rebuilds its state from the others; if it already did so within the last hour, it waits for an operator to restart it"
        );
        let path = marker_path(self.local.data_dir());
        let text = format!("{message}\n");
        let marked = rt::spawn_blocking(move || write_atomic(&path, text.as_bytes())).await;
        if let Ok(Err(error)) = marked {
            tracing::error!(%error, "cannot save the quarantine, so a restart will lift it");
        }
        tracing::error!("{message}");
        self.alarms.raise(AlarmKind::StateDiverged, message);
        self.raft.runtime_config().elect(false);
        self.step_down().await;
    }

    async fn step_down(&self) {
        if self.is_leader()
            && let Some(successor) = self.successor()
            && let Err(error) = self.transfer(successor).await
        {
            tracing::error!(%error, "the leadership could not be handed over");
        }
    }

    /// Waits until this manager is quarantined, the marker is on disk and another manager leads. Never returns if the state was
    /// rebuilt recently.
    pub(super) async fn wants_rebuild(&self) {
        let dir = self.local.data_dir().to_owned();
        loop {
            rt::sleep(POLL_INTERVAL).await;
            if !self.is_quarantined() || self.remote_leader().is_none() || !is_marked_diverged(&dir)
            {
                continue;
            }
            if was_rebuilt_recently(&dir) {
                tracing::error!(
                    "this manager diverged again within an hour of its last rebuild, so it will not restart automatically: check its memory and disk"
                );
                return std::future::pending().await;
            }
            return;
        }
    }

    pub(crate) fn is_quarantined(&self) -> bool {
        self.alarms.is_raised(AlarmKind::StateDiverged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_state_is_compared_after_as_much_log_or_an_hour() {
        let minutes = Duration::from_secs(300);
        assert!(is_comparison_due(LARGE_STATE_BYTES, Some(0), minutes));
        let large = 100 << 20;
        assert!(!is_comparison_due(large, Some(large - 1), minutes));
        assert!(is_comparison_due(large, Some(large), minutes));
        assert!(is_comparison_due(large, None, minutes));
        assert!(is_comparison_due(large, Some(0), MAX_COMPARISON_INTERVAL));
    }

    #[test]
    fn learners_have_no_say_in_which_state_is_right() {
        let (expected, wrong) = ([1; 32], [0; 32]);
        let voters = [1, 2, 3].map(MemberId::from).into();
        let majority = |hashes: &[(u64, &StateHash)]| {
            let hashes = hashes.iter().map(|(id, hash)| (MemberId::from(*id), *hash));
            majority_hash(hashes, &voters)
        };
        let hashes = [
            (1, &expected),
            (2, &expected),
            (3, &wrong),
            (4, &wrong),
            (5, &wrong),
        ];
        assert_eq!(majority(&hashes), Some(expected));
        assert_eq!(
            majority(&hashes[1..]),
            None,
            "one of three voters is no majority"
        );
    }

    #[test]
    fn managers_that_gave_no_answer_are_not_taken_for_equal() {
        let voters = [1, 2, 3].map(MemberId::from).into();
        let settled = |responders: &[u64]| {
            let responders = responders.iter().copied().map(MemberId::from);
            all_voters_responded(&responders.collect(), &voters)
        };
        assert!(!settled(&[]));
        assert!(!settled(&[1]));
        assert!(!settled(&[1, 2, 4]));
        assert!(settled(&[1, 2, 3, 4]));
    }
}
