//! Lets a node that is outside the pool fetch the hint from members without joining.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use tokio::net::UdpSocket;
use uuid::Uuid;

use crate::hint::{ClusterHint, VersionedHint};
use crate::identity::{MemberIdentity, MemberRole};
use crate::keys::KeyRing;
use crate::message::{GossipMessage, PacketBody, PacketBodyWriter};
use crate::packet_codec::{MAX_BODY_BYTES, MAX_PACKET_BYTES, PacketCodec};
use crate::record::MemberRecord;

/// Requests the hint from `members` for the node `id`, which runs outside the pool, and returns the newest hint received within
/// `timeout`. The node introduces itself as withdrawn, so that no peer counts it as active. `addr` is the address at which
/// members can reach `socket`.
pub async fn query_hint(
    socket: &UdpSocket,
    addr: SocketAddr,
    id: Uuid,
    keys: KeyRing,
    members: &[SocketAddr],
    timeout: Duration,
) -> ClusterHint {
    let mut query = HintQuery::new(addr, id, PacketCodec::new(keys, rand::random()));
    for member in members {
        if let Some(hello_packet) = query.hello_packet() {
            // A failed send is treated like a lost packet.
            let _ = socket.send_to(&hello_packet, *member).await;
        }
    }
    let mut buffer = vec![0; MAX_PACKET_BYTES + 1];
    let receive = async {
        while query.responders.len() < members.len()
            && let Ok((length, _)) = socket.recv_from(&mut buffer).await
        {
            query.handle_packet(buffer.get(..length).unwrap_or_default());
        }
    };
    let _ = tokio::time::timeout(timeout, receive).await;
    query.hint.hint
}

struct HintQuery {
    local: MemberRecord,
    codec: PacketCodec,
    responders: BTreeSet<Uuid>,
    hint: VersionedHint,
}

impl HintQuery {
    fn new(addr: SocketAddr, id: Uuid, codec: PacketCodec) -> Self {
        let local = MemberIdentity {
            id,
            role: MemberRole::Node,
            addr,
            // The lowest incarnation, so that this record never replaces one that a peer already has.
            incarnation: 0,
        };
        Self {
            local: MemberRecord::alive(local, 0).withdrawn(),
            codec,
            responders: BTreeSet::new(),
            hint: VersionedHint::default(),
        }
    }

    fn hello_packet(&mut self) -> Option<Bytes> {
        let hello = GossipMessage::Hello { from: self.local };
        self.codec
            .seal(&PacketBodyWriter::new(&hello, None, MAX_BODY_BYTES).finish())
    }

    /// Handles a received packet of any kind, because peers may still send ordinary gossip to this address.
    fn handle_packet(&mut self, packet: &[u8]) {
        let body = self.codec.open(packet).ok();
        let Some(body) = body.and_then(|body| PacketBody::parse(&body)) else {
            return;
        };
        if let Some(hint) = &body.hint {
            self.hint.merge(hint);
        }
        if let GossipMessage::HelloAck { from } = body.message {
            self.responders.insert(from.id);
        }
    }
}
