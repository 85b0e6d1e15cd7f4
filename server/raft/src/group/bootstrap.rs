//! Bootstraps exactly one group, even if managers crash during the process.
//!
//! Once a manager responds at every address in `peers` and none has a group, the one with the lowest id (the initiator) requests
//! a grant from each of the others for a new, unique group id. A grant is a durable promise to join, and a manager holds one at a
//! time. When all have granted, the initiator persists the group id. Its Raft then writes the first entry, and contacts the
//! others only after that entry is on disk.
//!
//! **Safety: there are never two groups.** Only the initiator starts its group, and only after every address has granted it.
//! After persisting the group id, the initiator grants nothing else. A second group therefore requires a different manager at the
//! first initiator's address, which means that the initiator's disk, the only place where its group could start, is gone. If that
//! group had already started, every manager with one of its entries also grants nothing else, and reports that a group exists.
//!
//! **Liveness.** No manager waits for one that cannot act:
//!
//! - An initiator that restarts with a persisted group id but no first entry starts the group with the grantors that still exist.
//!   Managers that have replaced the others join later, even if their id is lower.
//! - An initiator that has not persisted its group id abandons the group in favour of a lower initiator id, and persists that
//!   before responding. Its grantors check with it. Its next attempt uses a new group id, so the old group is never completed.
//! - A grant to an initiator that was replaced at its address is void, once every address responds and no manager has a group.
//! - A manager that voted in a group that was lost with its only entry can still start the next one ([`GroupInner::initialize`]).
//!
//! Grants go only to lower ids, so two managers wait for each other for at most one request timeout. The protocol assumes that an
//! address leads to one manager at a time, and that a replaced manager does not return. If it does return, it finds the others in
//! a different group and stops. A group that has started and then lost its majority is not formed again: an operator has to
//! recover it.

use std::collections::BTreeMap;

use futures::future::join_all;
use krakend_storage::{GrantMember, IdentityError, ManagerIdentity, MembershipGrant};
use uuid::Uuid;

use super::{
    GroupInner,
    form::{FormationStatus, PROBE_TIMEOUT},
};
use crate::{
    error::FormGroupError,
    network::{BootstrapGrantRequest, GrantReply, PeerRequestError, ProbeReply},
    rt,
    types::{GroupMember, MemberId},
};

/// The peers that responded to a probe, by manager id, each with the probed address.
pub(super) type ProbedPeers = BTreeMap<Uuid, (String, ProbeReply)>;

impl GroupInner {
    /// Runs when all peers are up and none has a group: the lowest id starts the group, and the others wait. `identity_before` is
    /// this manager's identity before the probe. A grant made since then is based on newer information, and takes precedence.
    pub(super) async fn initiate(
        &self,
        identity_before: &ManagerIdentity,
        probed: &ProbedPeers,
        expect: usize,
    ) -> Result<FormationStatus, FormGroupError> {
        let _guard = self.forming.lock().await;
        let identity = self.local.identity();
        let me = identity.manager_id;
        if let Some(grant) = decided_grant(&identity) {
            return self.initialize_granted(probed, grant).await;
        }
        let contacted = FormationStatus::Waiting("a group that has just spoken".into());
        if identity != *identity_before || (identity.group_id.is_some() && self.has_log().await) {
            return Ok(contacted);
        }
        let mut members: Vec<GrantMember> =
            probed.values().map(|(_, it)| grant_member(it)).collect();
        members.push(own_grant_member(&identity));
        members.sort_by_key(|member| member.manager_id);
        if members.len() != expect || members[0].manager_id != me {
            return Ok(FormationStatus::Waiting(format!(
                "manager {} to form the group",
                members[0].manager_id
            )));
        }
        let grant = match &identity.grant {
            Some(grant) if grant.initiator == me && grant.members == members => grant.clone(),
            older => MembershipGrant {
                group_id: rt::new_id(),
                initiator: me,
                round: older.as_ref().map_or(1, |older| older.round + 1),
                members,
            },
        };
        if !self.persist_grant(&identity, grant.clone())? {
            return Ok(contacted);
        }
        if let Some(reason) = self.request_grants(probed, &grant).await {
            return Ok(FormationStatus::Waiting(reason));
        }
        self.local
            .update_identity(|identity| identity.group_id = Some(grant.group_id))?;
        self.initialize_granted(probed, &grant).await
    }

    /// Initialises the group with the peers that granted it, which are usually all probed peers.
    async fn initialize_granted(
        &self,
        probed: &ProbedPeers,
        grant: &MembershipGrant,
    ) -> Result<FormationStatus, FormGroupError> {
        let granted = probed
            .values()
            .filter(|(_, it)| grant.members.contains(&grant_member(it)));
        let mut members = self.only_self();
        members.extend(granted.map(|(_, it)| {
            let member = GroupMember {
                node: it.node.clone(),
                store_id: it.store_id,
            };
            (MemberId(it.manager_id), member)
        }));
        self.initialize(members).await
    }

    /// Returns `None` if all peers granted the group, or else the first failure reason.
    async fn request_grants(
        &self,
        probed: &ProbedPeers,
        grant: &MembershipGrant,
    ) -> Option<String> {
        let request = BootstrapGrantRequest {
            group_id: grant.group_id,
            initiator: grant.initiator,
            round: grant.round,
            members: grant.members.clone(),
        };
        let requests = probed
            .values()
            .map(|(peer, it)| self.request_grant(peer, it, &request));
        join_all(requests).await.into_iter().flatten().next()
    }

    /// Returns `None` if the peer granted the group, or else the failure reason.
    async fn request_grant(
        &self,
        peer: &str,
        target: &ProbeReply,
        request: &BootstrapGrantRequest,
    ) -> Option<String> {
        let response: Result<GrantReply, PeerRequestError> = self
            .peers
            .send(
                peer,
                Some((MemberId(target.manager_id), target.store_id)),
                request,
                PROBE_TIMEOUT,
                |mut client, request| async move { client.grant(request).await },
            )
            .await;
        match response {
            Ok(GrantReply::Granted) => None,
            Ok(GrantReply::Refused { reason }) => Some(reason),
            Err(error) => Some(error.to_string()),
        }
    }

    /// Whether the group that this manager granted earlier can never start, because its initiator is gone or abandons it in
    /// favour of the requested group.
    async fn is_grant_void(
        &self,
        peers: &[String],
        grant: &MembershipGrant,
        request: &BootstrapGrantRequest,
    ) -> bool {
        // Do not call back to the requester: it holds its `forming` lock, and the round number already shows which of its groups
        // is current.
        if grant.initiator == request.initiator {
            return false;
        }
        let own_address = &self.local.node().raft_address;
        let others: Vec<&String> = peers.iter().filter(|peer| *peer != own_address).collect();
        let (probed, _) = self.probe(&others).await;
        if probed.values().any(|(_, it)| it.group_id.is_some()) {
            return false;
        }
        match probed.get(&grant.initiator) {
            Some((peer, it)) => {
                grant.members.contains(&grant_member(it))
                    && self.request_grant(peer, it, request).await.is_none()
            }
            None => probed.len() + 1 == peers.len(),
        }
    }

    /// Promises to join the requested group, unless this manager has a conflicting group or grant.
    pub(crate) async fn handle_grant(&self, request: BootstrapGrantRequest) -> GrantReply {
        let peers = self.forming.lock().await;
        let identity = self.local.identity();
        let me = own_grant_member(&identity);
        let reject = |reason: String| GrantReply::Refused { reason };
        let lowest = request.members.iter().map(|it| it.manager_id).min();
        if !request.members.contains(&me) || lowest != Some(request.initiator) {
            return reject(format!(
                "manager {} is asked to join a group that it would not belong to",
                me.manager_id
            ));
        }
        if identity.group_id == Some(request.group_id) {
            return GrantReply::Granted;
        }
        if let Some(group) = identity.group_id
            && (decided_grant(&identity).is_some()
                || bootstrap_grant(&identity).is_none()
                || self.has_log().await)
        {
            return reject(format!(
                "manager {} belongs to group {group}",
                me.manager_id
            ));
        }
        if let Some(grant) = conflicting_grant(&identity, &request)
            && !self.is_grant_void(&peers, grant, &request).await
        {
            return reject(format!(
                "manager {} has promised itself to the group of manager {}, which may still begin",
                me.manager_id, grant.initiator
            ));
        }
        let grant = MembershipGrant {
            group_id: request.group_id,
            initiator: request.initiator,
            round: request.round,
            members: request.members,
        };
        match self.persist_grant(&identity, grant) {
            Ok(true) => GrantReply::Granted,
            Ok(false) => reject(format!("manager {} hears of a group", me.manager_id)),
            Err(error) => reject(error.to_string()),
        }
    }

    /// Stores the grant durably. Returns `false` if the identity has changed since `identity_before`, which happens when a
    /// previously granted group contacts this manager.
    fn persist_grant(
        &self,
        identity_before: &ManagerIdentity,
        grant: MembershipGrant,
    ) -> Result<bool, IdentityError> {
        let mut is_unchanged = false;
        self.local.update_identity(|identity| {
            is_unchanged = identity == identity_before;
            if is_unchanged {
                identity.group_id = None;
                identity.grant = Some(grant);
            }
        })?;
        Ok(is_unchanged)
    }

    /// Whether this manager's log has any entries.
    async fn has_log(&self) -> bool {
        let last = self
            .raft
            .with_raft_state(|state| state.log_ids.last().is_some());
        last.await.unwrap_or(true)
    }
}

fn grant_member(reply: &ProbeReply) -> GrantMember {
    GrantMember {
        manager_id: reply.manager_id,
        store_id: reply.store_id,
    }
}

fn own_grant_member(identity: &ManagerIdentity) -> GrantMember {
    GrantMember {
        manager_id: identity.manager_id,
        store_id: identity.store_id,
    }
}

/// Returns this manager's grant if it is for bootstrapping a group, and the manager does not belong to a different group.
fn bootstrap_grant(identity: &ManagerIdentity) -> Option<&MembershipGrant> {
    let grant = identity.grant.as_ref()?;
    let is_own = identity.group_id.is_none_or(|it| it == grant.group_id);
    (is_own && !grant.members.is_empty()).then_some(grant)
}

/// Returns the bootstrap grant if this manager is the initiator and all members have promised to join. It must then start the
/// group.
fn decided_grant(identity: &ManagerIdentity) -> Option<&MembershipGrant> {
    identity.group_id?;
    bootstrap_grant(identity).filter(|it| it.initiator == identity.manager_id)
}

/// Returns the existing grant if it conflicts with `request`. A manager's grant to itself is void until the group id is
/// persisted, and so is a grant for an earlier round of the same initiator.
fn conflicting_grant<'a>(
    identity: &'a ManagerIdentity,
    request: &BootstrapGrantRequest,
) -> Option<&'a MembershipGrant> {
    bootstrap_grant(identity).filter(|grant| {
        grant.group_id != request.group_id
            && grant.initiator != identity.manager_id
            && (grant.initiator != request.initiator || grant.round >= request.round)
    })
}
