//! Do the managers have the same state? Now and then the leader writes an entry at which each of them takes the hash
//! of its whole state, and compares. A minority that differs is quarantined: it gives no reads, does not lead, and
//! rebuilds its state from the others at its next start, which it asks for by itself.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Weak,
    time::Duration,
};

use krakend_domain::Command;
use krakend_storage::{FileError, write_atomic};

use super::{AlarmKind, Inner};
use crate::{
    network::{HashReply, HashRequest},
    rt::{self, Instant},
    store::StateHash,
    types::{Member, MemberId},
};

/// In the data directory of a quarantined manager, with the reason.
const MARK: &str = "diverged.txt";
/// In the data directory of one that was; written when its state was thrown away.
const REBUILT: &str = "rebuilt.txt";
/// Who differs again so soon does not get well by a restart: it waits for somebody who looks at it.
const ONCE_IN: Duration = Duration::from_secs(3_600);
const LOOK_EVERY: Duration = Duration::from_millis(500);
const PROPOSE_WITHIN: Duration = Duration::from_secs(10);
/// A large state takes some seconds to hash.
const HASH_WITHIN: Duration = Duration::from_secs(30);
const ASK_WITHIN: Duration = Duration::from_secs(2);
const ASK_EVERY: Duration = Duration::from_millis(200);

/// Whether this manager was found to differ before it was stopped.
pub(super) fn is_marked(dir: &Path) -> bool {
    mark(dir).exists()
}

/// Its state was thrown away, so it differs no more.
pub(super) fn unmark(dir: &Path) -> Result<(), FileError> {
    write_atomic(
        &dir.join(REBUILT),
        b"this manager's state had diverged and was rebuilt\n",
    )?;
    let path = mark(dir);
    match std::fs::remove_file(&path) {
        Err(source) if source.kind() != std::io::ErrorKind::NotFound => Err(FileError {
            action: "remove",
            path,
            source,
        }),
        _ => Ok(()),
    }
}

/// Whether the state was rebuilt within the last hour. A file from the future is no older than that.
fn was_rebuilt_lately(dir: &Path) -> bool {
    let at = std::fs::metadata(dir.join(REBUILT)).and_then(|it| it.modified());
    at.is_ok_and(|at| at.elapsed().map_or(true, |age| age < ONCE_IN))
}

fn mark(dir: &Path) -> PathBuf {
    dir.join(MARK)
}

/// Compares every so often, whenever this manager leads. One that is quarantined hands over, whoever made it leader.
pub(super) async fn run(inner: Weak<Inner>, every: Duration) {
    let mut next = Instant::now() + every;
    loop {
        rt::sleep(LOOK_EVERY.min(every)).await;
        let Some(inner) = inner.upgrade() else { return };
        if inner.is_quarantined() {
            inner.hand_over().await;
        } else if Instant::now() >= next {
            if inner.is_leader() {
                inner.compare_states().await;
            }
            next = Instant::now() + every;
        }
    }
}

/// What more than half of the voters have. Others are compared with it, and have no say in it.
fn right_hash<'a>(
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

/// Whether equal answers say that nobody differs any more: who did may be the one that gives none now.
fn is_settled(answered: &BTreeSet<MemberId>, voters: &BTreeSet<MemberId>) -> bool {
    voters.is_subset(answered)
}

impl Inner {
    pub(crate) async fn compare_states(&self) {
        let deadline = Instant::now() + PROPOSE_WITHIN;
        let index = match self.propose(Command::CheckState, deadline).await {
            Ok(done) => done.index,
            Err(error) => return tracing::debug!(%error, "the states are not compared this time"),
        };
        let status = self.status();
        let asked = status.members.iter().filter_map(|it| {
            let id = MemberId(it.id);
            self.known(id).map(|member| (id, member))
        });
        let hashes = self.hashes_at(asked.collect(), index).await;
        if hashes.iter().all(|(_, _, hash)| *hash == hashes[0].2) {
            let answered = hashes.iter().map(|(id, ..)| *id).collect();
            return self.agree(index, &answered);
        }
        let said = hashes.iter().map(|(id, _, hash)| (*id, hash));
        let Some(right) = right_hash(said, &self.voters()) else {
            let message = format!(
                "the managers' states differ at entry {index}, and no majority has the same: take a backup of each data directory, then restore one"
            );
            tracing::error!("{message}");
            return self.alarms.raise(AlarmKind::StatesDiffer, message);
        };
        for (id, member, hash) in &hashes {
            if *hash != right {
                self.tell_diverged(*id, member, index, right).await;
            }
        }
    }

    fn agree(&self, index: u64, answered: &BTreeSet<MemberId>) {
        let answers = answered.len();
        tracing::debug!(index, answers, "the managers' states are the same");
        if is_settled(answered, &self.voters()) {
            self.alarms.clear(AlarmKind::StatesDiffer);
        }
    }

    /// Whoever does not answer in time is left out.
    async fn hashes_at(
        &self,
        members: Vec<(MemberId, Member)>,
        index: u64,
    ) -> Vec<(MemberId, Member, StateHash)> {
        let asked = members.into_iter().map(|(id, member)| async move {
            let until = Instant::now() + HASH_WITHIN;
            while Instant::now() < until {
                if let Some(hash) = self.hash_of(id, &member, index, None).await {
                    return Some((id, member, hash));
                }
                rt::sleep(ASK_EVERY).await;
            }
            None
        });
        let answers = futures::future::join_all(asked).await;
        answers.into_iter().flatten().collect()
    }

    async fn hash_of(
        &self,
        id: MemberId,
        member: &Member,
        index: u64,
        right: Option<StateHash>,
    ) -> Option<StateHash> {
        let request = HashRequest { index, right };
        if id == self.local.id() {
            return self.handle_hash(request).await.hash;
        }
        let answer: Result<HashReply, _> = self
            .peers
            .ask(
                &member.node.raft_address,
                Some((id, member.store_id)),
                &request,
                ASK_WITHIN,
                |mut client, request| async move { client.state_hash(request).await },
            )
            .await;
        answer.ok()?.hash
    }

    async fn tell_diverged(&self, id: MemberId, member: &Member, index: u64, right: StateHash) {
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
        // One that does not hear it is told again after the next comparison.
        let _ = self.hash_of(id, member, index, Some(right)).await;
    }

    /// For the leader: our hash, and whether that is the right one.
    pub(crate) async fn handle_hash(&self, request: HashRequest) -> HashReply {
        let hash = self.shared.checks.at(request.index);
        if let (Some(mine), Some(right)) = (hash, request.right)
            && mine != right
        {
            self.quarantine(request.index).await;
        }
        HashReply { hash }
    }

    pub(super) async fn quarantine(&self, index: u64) {
        let message = format!(
            "the state of this manager differs from the majority's at entry {index}: it refuses reads and does not lead. It restarts automatically and rebuilds its state from the others; if it already did so within the last hour, it waits for an operator to restart it"
        );
        let path = mark(self.local.data_dir());
        let text = format!("{message}\n");
        let marked = rt::spawn_blocking(move || write_atomic(&path, text.as_bytes())).await;
        if let Ok(Err(error)) = marked {
            tracing::error!(%error, "cannot save the quarantine, so a restart will lift it");
        }
        tracing::error!("{message}");
        self.alarms.raise(AlarmKind::StateDiverged, message);
        self.raft.runtime_config().elect(false);
        self.hand_over().await;
    }

    async fn hand_over(&self) {
        if self.is_leader()
            && let Some(successor) = self.successor()
            && let Err(error) = self.transfer(successor).await
        {
            tracing::error!(%error, "the leadership could not be handed over");
        }
    }

    /// Waits until this manager is quarantined, the mark is on its disk, another one leads, and a restart was not tried just
    /// before.
    pub(super) async fn wants_rebuild(&self) {
        let dir = self.local.data_dir().to_owned();
        loop {
            rt::sleep(LOOK_EVERY).await;
            if !self.is_quarantined() || self.other_leader().is_none() || !is_marked(&dir) {
                continue;
            }
            if was_rebuilt_lately(&dir) {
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
    fn learners_have_no_say_in_which_state_is_right() {
        let (right, wrong) = ([1; 32], [0; 32]);
        let voters = [1, 2, 3].map(MemberId::from).into();
        let found = |said: &[(u64, &StateHash)]| {
            let said = said.iter().map(|(id, hash)| (MemberId::from(*id), *hash));
            right_hash(said, &voters)
        };
        let said = [
            (1, &right),
            (2, &right),
            (3, &wrong),
            (4, &wrong),
            (5, &wrong),
        ];
        assert_eq!(found(&said), Some(right));
        assert_eq!(
            found(&said[1..]),
            None,
            "one of three voters is no majority"
        );
    }

    #[test]
    fn managers_that_gave_no_answer_are_not_taken_for_equal() {
        let voters = [1, 2, 3].map(MemberId::from).into();
        let settled = |answered: &[u64]| {
            let answered = answered.iter().copied().map(MemberId::from);
            is_settled(&answered.collect(), &voters)
        };
        assert!(!settled(&[]));
        assert!(!settled(&[1]));
        assert!(!settled(&[1, 2, 4]));
        assert!(settled(&[1, 2, 3, 4]));
    }
}
