//! Forms exactly one group from the managers, in whatever order they start. If a peer already has a group, this manager joins it.
//! Otherwise a new group is bootstrapped ([`super::bootstrap`]).

use std::{collections::BTreeMap, time::Duration};

use futures::future::join_all;
use krakend_storage::{ManagerIdentity, MembershipGrant};
use openraft::{
    EntryPayload,
    async_runtime::WatchReceiver,
    errors::{Fatal, InitializeError, RaftError},
    raft::AppendEntriesRequest,
};
use uuid::Uuid;

use super::{GroupInner, bootstrap::ProbedPeers};
use crate::{
    error::{FormGroupError, MembershipError},
    network::{JoinReply, JoinRequest, PeerRequestError, ProbeReply, ProbeRequest},
    rt,
    types::{GroupMember, LogId, ManagerNode, MemberId, RaftEntry, TypeConfig, Vote},
};

const STEP_INTERVAL: Duration = Duration::from_millis(250);
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);
const JOIN_TIMEOUT: Duration = Duration::from_secs(65);
/// The reason for waiting is logged once in this many steps.
const STEPS_PER_LOG_LINE: u32 = 12;

/// The result of one attempt to form or join the group.
pub(super) enum FormationStatus {
    Member,
    Waiting(String),
}

impl GroupInner {
    pub(super) async fn form(&self, peers: &[String], expect: usize) -> Result<(), FormGroupError> {
        if expect > 1 && peers.len() != expect {
            return Err(FormGroupError::PeerCount {
                expect,
                peers: peers.len(),
            });
        }
        if !self.local.identity().replaces.is_empty() {
            self.wait_for_readmission().await;
            return self.clear_join_grant();
        }
        *self.forming.lock().await = peers.to_vec();
        if self.is_committed_member() {
            return self.verify_same_group(peers).await;
        }
        let had_group = self.local.identity().group_id.is_some();
        let mut steps = 0u32;
        loop {
            let FormationStatus::Waiting(reason) = self.formation_step(peers, expect).await? else {
                self.waiting_reason.send_replace(None);
                // A member that restarts gets here if Raft had not yet published its membership above.
                if had_group {
                    self.verify_same_group(peers).await?;
                }
                return self.clear_join_grant();
            };
            if steps % STEPS_PER_LOG_LINE == STEPS_PER_LOG_LINE - 1 {
                tracing::warn!("waiting to become a member of the group: {reason}");
            }
            self.waiting_reason.send_replace(Some(reason));
            steps = steps.wrapping_add(1);
            rt::sleep(STEP_INTERVAL).await;
        }
    }

    /// Fails if a peer belongs to a different group, which means that this member was started with another group's peers or data
    /// directory.
    async fn verify_same_group(&self, peers: &[String]) -> Result<(), FormGroupError> {
        let Some(ours) = self.local.identity().group_id else {
            return Ok(());
        };
        let own_address = &self.local.node().raft_address;
        let others: Vec<&String> = peers.iter().filter(|peer| *peer != own_address).collect();
        let started = rt::Instant::now();
        let (mut probed, _) = self.probe(&others).await;
        // If all probes failed quickly, retry once: the peers may be starting too, or a connection broke. Peers that timed out
        // are not retried.
        if probed.is_empty() && !others.is_empty() && started.elapsed() < STEP_INTERVAL {
            rt::sleep(STEP_INTERVAL).await;
            probed = self.probe(&others).await.0;
        }
        match self.groups_of(&probed).find(|(_, id)| *id != ours) {
            Some((peer, theirs)) => Err(FormGroupError::OtherGroup {
                ours,
                theirs,
                peer: peer.into(),
            }),
            None => Ok(()),
        }
    }

    /// Returns the address and group id of each peer that has a group. Omits groups that this manager's group has replaced
    /// through a restore or recovery: their members have to stop, and must not prevent the successor from starting.
    fn groups_of<'a>(
        &self,
        probed: &'a ProbedPeers,
    ) -> impl Iterator<Item = (&'a str, Uuid)> + use<'a> {
        let replaced: Vec<Uuid> = {
            let current = self.shared.read();
            current.state.lineage().map(|it| it.group_id).collect()
        };
        probed
            .values()
            .filter_map(|(peer, reply)| Some((peer.as_str(), reply.group_id?)))
            .filter(move |(_, group)| !replaced.contains(group))
    }

    async fn formation_step(
        &self,
        peers: &[String],
        expect: usize,
    ) -> Result<FormationStatus, FormGroupError> {
        if self.is_committed_member() {
            return Ok(FormationStatus::Member);
        }
        let others: Vec<&String> = peers
            .iter()
            .filter(|peer| **peer != self.local.node().raft_address)
            .collect();
        if others.is_empty() && expect <= 1 {
            return self.form_alone().await;
        }
        let identity_before = self.local.identity();
        let (probed, errors) = self.probe(&others).await;
        let group = self.groups_of(&probed).next();
        if let Some((peer, theirs)) = group {
            return self.join_group(peer, theirs).await;
        }
        if expect <= 1 {
            return Ok(FormationStatus::Waiting(format!(
                "none of the peers is in a group{}",
                format_probe_errors(&errors)
            )));
        }
        // If every peer responded and there are still too few managers, this manager has mistaken a peer's address for its own.
        if (errors.is_empty() || probed.len() + 1 >= expect)
            && let Some(reason) = self.find_wrong_address(peers, &probed, expect).await
        {
            return Ok(FormationStatus::Waiting(reason));
        }
        if probed.len() + 1 < expect {
            return Ok(FormationStatus::Waiting(format!(
                "{} of {expect} managers are up{}",
                probed.len() + 1,
                format_probe_errors(&errors)
            )));
        }
        self.initiate(&identity_before, &probed, expect).await
    }

    /// Verifies each advertised address, unless its manager has just responded there. The group's first entry holds these
    /// addresses, and a group that cannot reach them never elects a leader that could correct them.
    async fn find_wrong_address(
        &self,
        peers: &[String],
        probed: &ProbedPeers,
        expect: usize,
    ) -> Option<String> {
        let own_reply = self.probe_reply();
        // If this manager's address is the only one in `peers` not accounted for, it needs no probe. Behind NAT, a manager may be
        // unable to reach itself.
        let is_own_proven =
            peers.contains(&own_reply.node.raft_address) && probed.len() + 1 == expect;
        let others = probed.values();
        let others = others.filter_map(|(peer, it)| (it.node.raft_address != *peer).then_some(it));
        let unproven = others.chain((!is_own_proven).then_some(&own_reply));
        let checks = unproven.map(|manager| async move {
            let address = &manager.node.raft_address;
            let result = self.check_address(manager.manager_id, address).await;
            Some(wrong_address_error(&manager.node, result.err()?).to_string())
        });
        join_all(checks).await.into_iter().flatten().next()
    }

    pub(super) async fn probe_one(&self, address: &str) -> Result<ProbeReply, PeerRequestError> {
        let request = ProbeRequest::default();
        let probe = self.peers.send(
            address,
            None,
            &request,
            PROBE_TIMEOUT,
            |mut client, request| async move { client.probe(request).await },
        );
        probe.await
    }

    async fn form_alone(&self) -> Result<FormationStatus, FormGroupError> {
        let _guard = self.forming.lock().await;
        // A restarted member already has its membership in the log. Only an empty log is initialised here.
        self.local.update_identity(|identity| {
            identity.group_id.get_or_insert_with(rt::new_id);
            identity.grant = None;
        })?;
        self.initialize(self.only_self()).await
    }

    /// Requests the identity of every peer. Returns the replies, except this manager's own, and the errors of the failed probes.
    pub(super) async fn probe(&self, peers: &[&String]) -> (ProbedPeers, Vec<String>) {
        let probe = |peer: String| async move {
            let response = self.probe_one(&peer).await;
            (peer, response)
        };
        let me = self.local.id().0;
        let mut probed = ProbedPeers::new();
        let mut errors = Vec::new();
        for (peer, response) in join_all(peers.iter().map(|peer| probe((*peer).clone()))).await {
            match response {
                Ok(reply) if reply.manager_id == me => {}
                Ok(reply) => drop(probed.insert(reply.manager_id, (peer, reply))),
                Err(error) => errors.push(error.to_string()),
            }
        }
        (probed, errors)
    }

    /// Whether this manager's membership is final. The entry that adds a new member can be overwritten before it commits, in
    /// which case it exists only in the new member's log.
    fn is_committed_member(&self) -> bool {
        let identity = self.local.identity();
        if !self.is_member(identity.manager_id) {
            return false;
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        !is_joining(&identity) || *metrics.membership_config.log_id() <= metrics.last_applied
    }

    /// Records that the join is complete, so that this manager does not rejoin automatically if it is removed later.
    fn clear_join_grant(&self) -> Result<(), FormGroupError> {
        if is_joining(&self.local.identity()) {
            self.local
                .update_identity(|identity| identity.grant = None)?;
        }
        Ok(())
    }

    /// Handles a peer that already has a group: waits for the leader if this manager belongs to that group, and otherwise sends a
    /// join request.
    async fn join_group(
        &self,
        peer: &str,
        theirs: Uuid,
    ) -> Result<FormationStatus, FormGroupError> {
        let identity = self.local.identity();
        if let Some(ours) = identity.group_id
            && ours != theirs
        {
            return Err(FormGroupError::OtherGroup {
                ours,
                theirs,
                peer: peer.into(),
            });
        }
        let promised = identity
            .grant
            .as_ref()
            .is_some_and(|it| it.group_id == theirs && !it.members.is_empty());
        // A leader may have added this manager, replicated to it, and lost leadership before the other members received the
        // entry. The group then does not know this manager, even though it has a log. Repeating the join request is harmless.
        let joining = is_joining(&identity);
        let has_log = self
            .raft
            .metrics()
            .borrow_watched()
            .last_log_index
            .is_some();
        if promised || (identity.group_id.is_some() && has_log && !joining) {
            return Ok(FormationStatus::Waiting(format!(
                "the leader of group {theirs}"
            )));
        }
        // Persist the grant before sending the request, because the leader starts replicating before it responds.
        let initiator = identity.manager_id;
        self.local.update_identity(|identity| {
            if identity.group_id.is_none() {
                identity.grant = Some(MembershipGrant {
                    group_id: theirs,
                    initiator,
                    round: 0,
                    members: Vec::new(),
                });
            }
        })?;
        let request = JoinRequest {
            manager_id: identity.manager_id,
            store_id: identity.store_id,
            node: self.local.node().clone(),
        };
        let joined: Result<JoinReply, PeerRequestError> = self
            .peers
            .send(
                peer,
                None,
                &request,
                JOIN_TIMEOUT,
                |mut client, request| async move { client.join(request).await },
            )
            .await;
        if let Ok(JoinReply::Failed(error @ MembershipError::Removed(_))) = joined {
            return Err(FormGroupError::Refused(error));
        }
        Ok(FormationStatus::Waiting(match joined {
            Ok(JoinReply::Joined) => format!("the first entries of group {theirs}"),
            Ok(JoinReply::Failed(error)) => error.to_string(),
            Err(error) => error.to_string(),
        }))
    }

    /// Initialises Raft, which writes the group's first entry.
    pub(super) async fn initialize(
        &self,
        members: BTreeMap<MemberId, GroupMember>,
    ) -> Result<FormationStatus, FormGroupError> {
        let result = match self.raft.initialize(members.clone()).await {
            Err(RaftError::APIError(InitializeError::NotAllowed(it))) => match it.last_log_id {
                // The log is already initialised, so wait for a leader to make contact.
                Some(_) => return Ok(FormationStatus::Waiting("the group's leader".into())),
                None => self.initialize_after_vote(&it.vote, members).await,
            },
            Err(RaftError::APIError(error)) => return Err(FormGroupError::Raft(error.to_string())),
            Err(RaftError::Fatal(error)) => Err(error),
            Ok(()) => Ok(()),
        };
        match result {
            Ok(()) => Ok(FormationStatus::Waiting("the first leader".into())),
            Err(Fatal::Stopped) => Err(FormGroupError::Stopped),
            Err(error) => Err(FormGroupError::Raft(error.to_string())),
        }
    }

    /// Writes the first entry on a manager that has voted but has an empty log. Raft refuses to initialise such a manager,
    /// because it may be about to receive the first entry. Here, however, the group that it voted in was lost before it started.
    /// So the entry is injected as if a leader of the next term had sent it, with a nil leader id because that term has no real
    /// leader.
    async fn initialize_after_vote(
        &self,
        vote: &Vote,
        members: BTreeMap<MemberId, GroupMember>,
    ) -> Result<(), Fatal<TypeConfig>> {
        let term = vote.leader_id.term + 1;
        let first = RaftEntry {
            log_id: LogId::new_term_index(term, 0),
            payload: EntryPayload::Membership(members.into()),
        };
        let append = AppendEntriesRequest {
            vote: Vote::new_committed(term, MemberId::default()),
            prev_log_id: None,
            entries: vec![first],
            leader_commit: None,
        };
        match self.raft.append_entries(append).await {
            Ok(_) => Ok(()),
            Err(RaftError::Fatal(error)) => Err(error),
            Err(RaftError::APIError(never)) => match never {},
        }
    }

    pub(crate) fn probe_reply(&self) -> ProbeReply {
        let identity = self.local.identity();
        ProbeReply {
            manager_id: identity.manager_id,
            store_id: identity.store_id,
            // Do not report a group that is not initialised yet, because it cannot be joined.
            group_id: identity
                .group_id
                .filter(|_| self.is_member(identity.manager_id)),
            node: self.local.node().clone(),
            moved: self.local.address_book.all().into_iter().collect(),
        }
    }
}

pub(super) fn wrong_address_error(
    node: &ManagerNode,
    error: impl std::fmt::Display,
) -> MembershipError {
    MembershipError::WrongAddress {
        name: node.name.clone(),
        address: node.raft_address.clone(),
        error: error.to_string(),
    }
}

/// Formats the failed probes as a suffix for the message that says what this manager is waiting for.
fn format_probe_errors(errors: &[String]) -> String {
    match errors {
        [] => String::new(),
        _ => format!(
            "; {}; a manager that runs at such an address may have another group secret",
            errors.join("; ")
        ),
    }
}

/// Whether the manager has requested to join an existing group, and its membership is not confirmed yet.
fn is_joining(identity: &ManagerIdentity) -> bool {
    let grant = identity.grant.as_ref();
    grant.is_some_and(|it| it.members.is_empty())
}
