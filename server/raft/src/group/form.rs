//! How managers become a group: once, exactly one, whatever the order of their starts. A peer that has a group is joined; where
//! nobody has one it is begun ([`super::founding`]).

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
/// Steps between two lines in the log that say what is waited for.
const STEPS_PER_LOG_LINE: u32 = 12;

/// What a step found out.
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

    /// A member that starts with somebody else's peers, or with somebody else's data, says so and stops.
    async fn verify_same_group(&self, peers: &[String]) -> Result<(), FormGroupError> {
        let Some(ours) = self.local.identity().group_id else {
            return Ok(());
        };
        let own_address = &self.local.node().raft_address;
        let others: Vec<&String> = peers.iter().filter(|peer| *peer != own_address).collect();
        let started = rt::Instant::now();
        let (mut probed, _) = self.probe(&others).await;
        // Nobody answered at once: they may be starting as well, or a connection broke. Those that are cut off are not waited for.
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

    /// The address and group of each peer that has a group. A group that this manager's own has replaced, by a restore or a
    /// recovery, is left out: its members have to stop, and must not stop their successor by running when it starts.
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
        // With every peer responding, too few managers mean that this one has taken another's address for its own.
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

    /// The group's first entry holds the advertised addresses, and a group that cannot reach them never elects a leader to correct
    /// them. So each one is tried first, unless its manager has just responded there.
    async fn find_wrong_address(
        &self,
        peers: &[String],
        probed: &ProbedPeers,
        expect: usize,
    ) -> Option<String> {
        let own_reply = self.probe_reply();
        // A manager need not reach itself, as behind NAT, if its address is the only one of `peers` that is left.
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
        // A member that restarts has its membership in the log; only an empty log is begun here.
        self.local.update_identity(|identity| {
            identity.group_id.get_or_insert_with(rt::new_id);
            identity.grant = None;
        })?;
        self.initialize(self.only_self()).await
    }

    /// Asks all peers who they are, without our own answer, and says who did not answer.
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

    /// Whether this manager is a member, for good. The entry that lets a newcomer in may be replaced before it is
    /// committed: then it stands in the newcomer's log, and nobody else knows of it.
    fn is_committed_member(&self) -> bool {
        let identity = self.local.identity();
        if !self.is_member(identity.manager_id) {
            return false;
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        !is_joining(&identity) || *metrics.membership_config.log_id() <= metrics.last_applied
    }

    /// From here on this manager does not ask any more: whoever is removed must not come back by itself.
    fn clear_join_grant(&self) -> Result<(), FormGroupError> {
        if is_joining(&self.local.identity()) {
            self.local
                .update_identity(|identity| identity.grant = None)?;
        }
        Ok(())
    }

    /// A peer is in a group. Either it is ours and will call us, or we ask to be let in.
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
        // A leader may have let us in, spoken to us, and lost its leadership before the others had the entry: then
        // nobody knows of us, whatever we have of its log. Asking once more does no harm.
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
        // Kept before the question, because the leader speaks to us before it answers.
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

    /// Has Raft write the group's first entry.
    pub(super) async fn initialize(
        &self,
        members: BTreeMap<MemberId, GroupMember>,
    ) -> Result<FormationStatus, FormGroupError> {
        let result = match self.raft.initialize(members.clone()).await {
            Err(RaftError::APIError(InitializeError::NotAllowed(it))) => match it.last_log_id {
                // The log has begun already: a leader will tell.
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

    /// Whoever has voted and has no entry may be about to get the first one, so Raft does not let it write one itself. Here
    /// the group that it voted in was lost before it began. The entry comes as it would have come then: from a leader, of
    /// the next term and of no name, because nobody leads that one.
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
            // A group that is not initialised yet is nothing to be joined.
            group_id: identity
                .group_id
                .filter(|_| self.is_member(identity.manager_id)),
            node: self.local.node().clone(),
            moved: self.local.address_book.all().into_iter().collect(),
        }
    }
}

pub(super) fn wrong_address_error(node: &ManagerNode, error: String) -> MembershipError {
    MembershipError::WrongAddress {
        name: node.name.clone(),
        address: node.raft_address.clone(),
        error,
    }
}

/// Which peers gave no answer, and why.
fn format_probe_errors(errors: &[String]) -> String {
    match errors {
        [] => String::new(),
        _ => format!(
            "; {}; a manager that runs at such an address may have another group secret",
            errors.join("; ")
        ),
    }
}

/// Whether a manager has asked to be let into a group that was there before, and is not known to be in it.
fn is_joining(identity: &ManagerIdentity) -> bool {
    let grant = identity.grant.as_ref();
    grant.is_some_and(|it| it.members.is_empty())
}
