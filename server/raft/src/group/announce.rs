//! Rediscovers members after an address change: each announces its own address and requests its peers' addresses.
//!
//! A new address is used only once the member has responded there. Otherwise a typo in `advertise` would cut a voter off, and
//! another manager's address would get one of the two removed as replaced.

use std::time::Duration;

use futures::future::join_all;
use uuid::Uuid;

use super::GroupInner;
use crate::{
    network::{PeerRequestError, ProbeReply, ProbeRequest},
    rt,
    types::{ManagerNode, MemberId},
};

const ANNOUNCE_TIMEOUT: Duration = Duration::from_millis(2500);
/// Maximum number of addresses that one announcement is sent to.
const MAX_ADDRESSES: usize = 64;

/// Why a manager was not found at an address. The messages are meant for operators.
#[derive(Debug, thiserror::Error)]
pub(super) enum AddressCheckError {
    #[error("it leads to the manager {0}")]
    OtherManager(String),
    #[error(transparent)]
    Request(PeerRequestError),
}

impl GroupInner {
    /// Announces this manager's address to `addresses`. Returns how many members responded.
    pub(super) async fn announce(&self, addresses: &[String]) -> usize {
        let own_address = &self.local.node().raft_address;
        let others = addresses.iter().filter(|address| *address != own_address);
        let requests = others.take(MAX_ADDRESSES).map(|it| self.announce_to(it));
        let replies = join_all(requests).await.into_iter().flatten();
        let replies: Vec<_> = replies.filter(|it| self.is_member(it.manager_id)).collect();
        let me = self.local.id();
        let has_moved = self
            .find_member(me)
            .is_some_and(|it| it.node.raft_address != *own_address);
        if has_moved && !replies.is_empty() {
            let mut moved = replies.iter().flat_map(|it| &it.moved);
            let result = if moved.any(|(id, node)| *id == me && node.raft_address == *own_address) {
                Ok(())
            } else {
                Err("no other manager reaches it there".to_owned())
            };
            let checks = &self.local.address_checks;
            checks.record(me, own_address, result, rt::Instant::now());
        }
        replies.len()
    }

    /// Exchanges addresses with one peer. Returns `None` unless a manager of this group responds.
    async fn announce_to(&self, address: &str) -> Option<ProbeReply> {
        let request = ProbeRequest {
            advertised: Some(self.local.node().clone()),
        };
        let reply: Result<ProbeReply, PeerRequestError> = self
            .peers
            .send(
                address,
                None,
                &request,
                ANNOUNCE_TIMEOUT,
                |mut client, request| async move { client.probe(request).await },
            )
            .await;
        let reply = reply.ok()?;
        if reply.group_id.is_none() || reply.group_id != self.group_id() {
            return None;
        }
        // Second-hand addresses never replace one that a member has given itself.
        for (id, node) in &reply.moved {
            if !self.local.address_book.all().contains_key(id) {
                self.local.record_address(*id, None, node.clone());
            }
        }
        let (id, node) = (MemberId(reply.manager_id), reply.node.clone());
        self.adopt_address(id, reply.store_id, node).await;
        Some(reply)
    }

    /// Uses the address that a member advertises, if it is the known one or the member responds there.
    pub(crate) async fn adopt_address(&self, id: MemberId, store_id: Uuid, node: ManagerNode) {
        let member = self.find_member(id).filter(|it| it.store_id == store_id);
        let Some(member) = member.filter(|_| id != self.local.id()) else {
            return;
        };
        let address = &node.raft_address;
        let result = if *address == self.local.address_book.raft_address(id, &member) {
            Ok(())
        } else {
            let checked = self.check_address(id.0, address).await;
            checked.map_err(|error| error.to_string())
        };
        let is_verified = result.is_ok();
        let checks = &self.local.address_checks;
        checks.record(id, address, result, rt::Instant::now());
        if is_verified {
            self.local.record_address(id, Some(store_id), node);
        }
    }

    /// Checks that manager `id`, and no other, responds at `address`.
    pub(super) async fn check_address(
        &self,
        id: Uuid,
        address: &str,
    ) -> Result<(), AddressCheckError> {
        match self.probe_one(address).await {
            Ok(reply) if reply.manager_id == id => Ok(()),
            Ok(reply) => Err(AddressCheckError::OtherManager(reply.node.name)),
            Err(error) => Err(AddressCheckError::Request(error)),
        }
    }
}
