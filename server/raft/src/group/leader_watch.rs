//! Fails over within a fraction of an election timeout when the leader's process exits.
//!
//! The kernel closes the connections of a process that exits, so a follower that keeps one open to the leader notices
//! immediately. A closed connection alone proves nothing, so the follower redials. Only a refused connection or a response from a
//! restarted process counts as proof. Once a majority of voters has observed the same, the voter with the longest log takes over
//! as if the leader had chosen it (Raft's leadership transfer; Ongaro's thesis, 3.10). All other failures, especially silent
//! partitions, are left to the election timeout, because a live leader must not be deposed by mistake.

use std::{
    cmp::Reverse,
    io,
    sync::{Arc, Weak},
    time::Duration,
};

use futures::future::join_all;
use krakend_proto::manager::Reply;
use openraft::{async_runtime::WatchReceiver, raft::TransferLeaderRequest};
use tonic::Streaming;

use super::GroupInner;
use crate::{
    network::{
        ConfirmLeaderExitReply, ConfirmLeaderExitRequest, PeerClient, PeerRequestError,
        ProcessRunId,
    },
    rt,
    types::{GroupMember, LogId, MemberId},
    wire,
};

const OPEN_STREAM_TIMEOUT: Duration = Duration::from_secs(2);
const REDIAL_TIMEOUT: Duration = Duration::from_millis(600);
/// How long a voter waits to observe the leader's exit itself when a peer requests confirmation.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(150);
/// Delay between fast redials. The kernel closes a process's sockets one by one, so a redial may reach a listener that is about
/// to close.
const REDIAL_DELAY: Duration = Duration::from_millis(10);
/// After this many consecutive failures, the delay between redials becomes [`SLOW_REDIAL_DELAY`].
const MAX_FAST_REDIALS: u32 = 50;
const SLOW_REDIAL_DELAY: Duration = Duration::from_millis(500);

/// Watches the current leader whenever it is another manager, for as long as the group is open.
pub(super) async fn run(inner: Weak<GroupInner>) {
    let Some(mut leadership) = inner.upgrade().map(|it| it.leadership.subscribe()) else {
        return;
    };
    loop {
        let current = *leadership.borrow_and_update();
        let watching = async {
            match current.leader {
                Some(leader) if !current.is_me => {
                    watch(&inner, MemberId(leader), current.term).await
                }
                _ => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            changed = leadership.changed() => if changed.is_err() { return },
            () = watching => {}
        }
    }
}

/// Watches the leader of one term until its process exits, then tries to take over. Does not return while this manager still
/// follows that leader.
async fn watch(inner: &Weak<GroupInner>, leader: MemberId, term: u64) {
    let mut last_run_id = None;
    let mut failures = 0;
    loop {
        match connect_to_leader(inner, leader).await {
            // The process has restarted. It is no longer the leader, but would not reveal that before the election timeout.
            LeaderLiveness::Alive(run_id, _) if last_run_id.is_some_and(|it| it != run_id) => break,
            LeaderLiveness::Alive(run_id, mut stream) => {
                (last_run_id, failures) = (Some(run_id), 0);
                set_watched_leader(inner, Some(leader));
                while let Ok(Some(_)) = stream.message().await {}
                set_watched_leader(inner, None);
            }
            // The connection was refused, so no process listens at the address.
            LeaderLiveness::Gone => break,
            LeaderLiveness::Unknown => {
                failures += 1;
                rt::sleep(if failures < MAX_FAST_REDIALS {
                    REDIAL_DELAY
                } else {
                    SLOW_REDIAL_DELAY
                })
                .await;
            }
        }
    }
    let Some(inner) = inner.upgrade() else { return };
    tracing::debug!(%leader, term, "the leader's process has ended");
    inner.dead_leader.send_replace(Some((leader, term)));
    while inner.follows(leader, term) {
        inner.try_take_over(leader, term).await;
        rt::sleep(REDIAL_DELAY).await;
    }
}

fn set_watched_leader(inner: &Weak<GroupInner>, leader: Option<MemberId>) {
    if let Some(inner) = inner.upgrade() {
        inner.watched_leader.send_replace(leader);
    }
}

enum LeaderLiveness {
    /// The leader is running. Holds its run id and the stream that closes when its process exits.
    Alive(ProcessRunId, Box<Streaming<Reply>>),
    Gone,
    Unknown,
}

async fn connect_to_leader(inner: &Weak<GroupInner>, leader: MemberId) -> LeaderLiveness {
    let target = inner.upgrade().and_then(|inner| {
        let (address, member) = inner.member_address(leader)?;
        Some((inner.peers.dialer(), inner.local.clone(), address, member))
    });
    let Some((dialer, local, address, member)) = target else {
        return LeaderLiveness::Unknown;
    };
    match rt::timeout(REDIAL_TIMEOUT, rt::dial(&address)).await {
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => {
            return LeaderLiveness::Gone;
        }
        Ok(Ok(())) => {}
        _ => return LeaderLiveness::Unknown,
    }
    let opening =
        PeerClient::open_watch_stream(&dialer, &local, &address, (leader, member.store_id));
    match rt::timeout(OPEN_STREAM_TIMEOUT, opening).await {
        Ok(Some((run_id, stream))) => LeaderLiveness::Alive(run_id, Box::new(stream)),
        _ => LeaderLiveness::Unknown,
    }
}

impl GroupInner {
    fn member_address(&self, id: MemberId) -> Option<(String, GroupMember)> {
        let metrics = self.raft.server_metrics();
        let member = metrics
            .borrow_watched()
            .membership_config
            .get_node(&id)?
            .clone();
        Some((self.local.address_book.raft_address(id, &member), member))
    }

    fn last_log(&self) -> Option<LogId> {
        self.raft.data_metrics().borrow_watched().last_log
    }

    /// Whether this manager still follows `leader` in `term`.
    fn follows(&self, leader: MemberId, term: u64) -> bool {
        let current = self.current_leadership();
        current.term == term && current.leader == Some(leader.0) && !current.is_me
    }

    /// Reports whether this manager has also observed the leader's exit, waiting briefly if it has not yet.
    pub(crate) async fn handle_confirm_death(
        &self,
        request: ConfirmLeaderExitRequest,
    ) -> ConfirmLeaderExitReply {
        let mut dead = self.dead_leader.subscribe();
        let expected = Some((request.leader, request.term));
        let observed = dead.wait_for(|it| *it == expected);
        let observed = rt::timeout(CONFIRM_TIMEOUT, observed).await;
        ConfirmLeaderExitReply {
            is_confirmed: matches!(observed, Ok(Ok(_))),
            last_log: self.last_log().map(Into::into),
        }
    }

    /// Takes over from a leader whose process has exited, if a majority confirms the exit. The preferred successor goes first.
    async fn try_take_over(self: &Arc<Self>, leader: MemberId, term: u64) {
        let status = self.status();
        let me = self.local.id();
        let voters: Vec<MemberId> = status
            .members
            .iter()
            .filter(|it| it.voter)
            .map(|it| MemberId(it.id))
            .collect();
        let is_eligible = voters.contains(&me) && !self.is_quarantined();
        if status.joint || !is_eligible || !self.follows(leader, term) {
            return;
        }
        let others = voters.iter().filter(|id| **id != leader && **id != me);
        let requested_at = rt::Instant::now();
        let responses =
            join_all(others.map(|id| self.request_death_confirmation(*id, leader, term))).await;
        let mut witnesses: Vec<_> = responses.into_iter().flatten().collect();
        witnesses.push((me, self.last_log()));
        if witnesses.len() <= voters.len() / 2 {
            return;
        }
        if preferred_successor(&witnesses) != Some(me) {
            rt::sleep(self.timers.takeover_delay(requested_at.elapsed())).await;
        }
        if self.follows(leader, term) {
            tracing::info!("the leader's process has ended: taking over without waiting");
            self.take_over(&witnesses).await;
        }
    }

    async fn request_death_confirmation(
        &self,
        id: MemberId,
        leader: MemberId,
        term: u64,
    ) -> Option<(MemberId, Option<LogId>)> {
        let (address, member) = self.member_address(id)?;
        let request = ConfirmLeaderExitRequest { leader, term };
        let response: Result<ConfirmLeaderExitReply, PeerRequestError> = self
            .peers
            .send(
                &address,
                Some((id, member.store_id)),
                &request,
                self.timers.response_timeout(),
                |mut client, request| async move { client.confirm_death(request).await },
            )
            .await;
        let response = response.ok().filter(|it| it.is_confirmed)?;
        Some((id, response.last_log.map(Into::into)))
    }

    /// Sends a leadership transfer on the dead leader's behalf, first to the other witnesses and then to the local Raft. It ends
    /// the leader's lease and names this manager as the successor.
    async fn take_over(&self, witnesses: &[(MemberId, Option<LogId>)]) {
        let me = self.local.id();
        let vote = self.raft.server_metrics().borrow_watched().vote;
        let request = TransferLeaderRequest::new(vote, me, self.last_log());
        let others = witnesses.iter().map(|(id, _)| *id).filter(|id| *id != me);
        let sent = others.map(|id| {
            let request = wire::TransferLeaderRequest::from(&request);
            async move {
                let (address, member) = self.member_address(id)?;
                let sent: Result<wire::TransferLeaderReply, PeerRequestError> = self
                    .peers
                    .send(
                        &address,
                        Some((id, member.store_id)),
                        &request,
                        self.timers.response_timeout(),
                        |mut client, request| async move { client.transfer_leader(request).await },
                    )
                    .await;
                sent.ok()
            }
        });
        join_all(sent).await;
        if let Err(error) = self.raft.handle_transfer_leader(request).await {
            tracing::debug!("taking over failed: {error}");
        }
    }
}

/// Picks the voter with the longest log, breaking ties by the lowest id.
fn preferred_successor(witnesses: &[(MemberId, Option<LogId>)]) -> Option<MemberId> {
    witnesses
        .iter()
        .max_by_key(|(id, last)| (*last, Reverse(*id)))
        .map(|(id, _)| *id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use openraft::vote::RaftLeaderId;

    fn log(index: u64) -> Option<LogId> {
        let leader = openraft::impls::leader_id_std::LeaderId::new(1, MemberId::from(9));
        Some(LogId::new(leader.to_committed(), index))
    }

    #[test]
    fn the_longest_log_is_next_and_among_equals_the_lowest_id() {
        let [a, b] = [MemberId::from(1), MemberId::from(2)];
        assert_eq!(preferred_successor(&[(a, log(5)), (b, log(6))]), Some(b));
        assert_eq!(preferred_successor(&[(b, log(6)), (a, log(6))]), Some(a));
        assert_eq!(preferred_successor(&[(a, None), (b, log(0))]), Some(b));
        assert_eq!(preferred_successor(&[]), None);
    }
}
