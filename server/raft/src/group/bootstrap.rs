//! How exactly one group begins, whatever dies meanwhile.
//!
//! Once a manager answers at every address of `peers` and none of them has a group, the lowest id asks the others to grant a
//! new one, under an id that nobody else has. Each grants one at a time, durably. When all have granted, the initiator
//! notes the group's id, durably; then its Raft writes the first entry, and only after that is on disk anybody hears of it.
//!
//! **Never two.** Only its initiator begins a group, and not before every address has granted it. From the note on the
//! initiator grants nothing else. So a second group needs that another manager answers at the first one's address: its disk
//! is gone, and with it the only place where its group could begin. If it had begun, whoever has an entry of it grants
//! nothing else either, and says that there is a group.
//!
//! **It always goes on.** Nobody waits for somebody who cannot act:
//!
//! - An initiator that comes back with a note and without a first entry begins the group now, with those who have granted it
//!   and are still there. Who has come instead of the others joins, also when its id is lower.
//! - One that has not noted its group gives it up for a lower id, and has it so on disk before it says so. Whoever had granted
//!   it asks it. Its next attempt takes a new id, so from then on nobody completes the old one.
//! - What was granted to one that was replaced at its address is void, once every address answers and nobody has a group.
//! - Who has voted in a group that was lost with its only entry begins the next one all the same ([`Inner::initialize`]).
//!
//! Grants go to lower ids, so no two wait for each other's answer but for as long as a question lasts. What this relies on: an
//! address leads to one manager at a time, and one that was replaced there does not come back. Should it come back all the
//! same, it finds the others in a group that is not its own, and stops. A group that has begun and lost its majority is not
//! formed anew: an operator recovers it.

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
    network::{GrantReply, GrantRequest, PeerRequestError, ProbeReply},
    rt,
    types::{GroupMember, MemberId},
};

/// Who answered, by manager id, with the address asked.
pub(super) type ProbedPeers = BTreeMap<Uuid, (String, ProbeReply)>;

impl GroupInner {
    /// Everybody is there and nobody has a group: the lowest id begins, the others wait for it. `seen`: who this manager was
    /// before it asked them. What it has granted since, it has granted to somebody who knew better.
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

    /// With those who have granted it: usually all that were found.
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

    /// `None` when all have granted, else the first reason why not.
    async fn request_grants(
        &self,
        probed: &ProbedPeers,
        grant: &MembershipGrant,
    ) -> Option<String> {
        let request = GrantRequest {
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

    /// `None` when it has granted, else why not.
    async fn request_grant(
        &self,
        peer: &str,
        target: &ProbeReply,
        request: &GrantRequest,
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

    /// Whether the group that this manager has granted will never begin: its initiator gives it up for the one that is
    /// asked for, or is gone.
    async fn is_grant_void(
        &self,
        peers: &[String],
        grant: &MembershipGrant,
        request: &GrantRequest,
    ) -> bool {
        // The one that asks holds its lock, and has said by its round which of its groups counts.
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

    /// Promises to become a member, unless something else is promised.
    pub(crate) async fn handle_grant(&self, request: GrantRequest) -> GrantReply {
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

    /// Durable on return. False where the group of an earlier promise has spoken to this manager since it was `seen`.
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

    /// Whether anything of a group is in this manager's log.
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

/// What this manager has granted, or had granted, for the group that it knows as its own.
fn bootstrap_grant(identity: &ManagerIdentity) -> Option<&MembershipGrant> {
    let grant = identity.grant.as_ref()?;
    let is_own = identity.group_id.is_none_or(|it| it == grant.group_id);
    (is_own && !grant.members.is_empty()).then_some(grant)
}

/// The group that this manager is to begin: all have granted it.
fn decided_grant(identity: &ManagerIdentity) -> Option<&MembershipGrant> {
    identity.group_id?;
    bootstrap_grant(identity).filter(|it| it.initiator == identity.manager_id)
}

/// The promise that stands against what is asked for. One to itself is void as long as it is not noted, and so is an earlier one
/// to the same initiator.
fn conflicting_grant<'a>(
    identity: &'a ManagerIdentity,
    request: &GrantRequest,
) -> Option<&'a MembershipGrant> {
    bootstrap_grant(identity).filter(|grant| {
        grant.group_id != request.group_id
            && grant.initiator != identity.manager_id
            && (grant.initiator != request.initiator || grant.round >= request.round)
    })
}
