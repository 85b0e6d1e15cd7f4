//! Collects outgoing messages, and packs those for one address into few packets.

use std::net::SocketAddr;

use indexmap::IndexMap;

use crate::MemberId;
use crate::message::{self, Message};

/// A packet to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transmit {
    pub to: SocketAddr,
    pub packet: Vec<u8>,
}

#[derive(Debug)]
pub(crate) struct Outbox {
    sender: MemberId,
    open: IndexMap<SocketAddr, Vec<u8>>,
    full: Vec<Transmit>,
}

impl Outbox {
    pub fn new(sender: MemberId) -> Self {
        Self {
            sender,
            open: IndexMap::new(),
            full: Vec::new(),
        }
    }

    pub fn send(&mut self, to: SocketAddr, message: Message) {
        let new_packet = || message::new_packet(self.sender);
        let packet = self.open.entry(to).or_insert_with(new_packet);
        if !message::append(packet, &message) {
            let full = std::mem::replace(packet, new_packet());
            self.full.push(Transmit { to, packet: full });
            message::append(packet, &message);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub fn drain(&mut self) -> impl Iterator<Item = Transmit> {
        let open = self
            .open
            .drain(..)
            .map(|(to, packet)| Transmit { to, packet });
        self.full.drain(..).chain(open)
    }
}
