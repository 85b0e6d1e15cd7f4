//! Captures the gossip packets that cross the lab's bridge.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use rand::RngExt;
use socket2::{Domain, Protocol, Socket, Type};

/// Linux's `AF_PACKET` and `ETH_P_ALL`. An ordinary socket cannot see the traffic that crosses the bridge.
const AF_PACKET: i32 = 17;
const ETH_P_ALL: u16 = 3;
const GOSSIP_PORT: u16 = 7000;
const UDP: u8 = 17;
/// The store holds the most recent packets, and a random sample of older ones.
const MAX_RECENT_PACKETS: usize = 256;
const MAX_OLD_PACKETS: usize = 4_096;
const READ_TIMEOUT: Duration = Duration::from_millis(200);

/// A gossip packet captured on the bridge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CapturedPacket {
    pub from: SocketAddrV4,
    pub to: SocketAddrV4,
    pub payload: Vec<u8>,
}

#[derive(Debug, Default)]
pub struct PacketStore {
    pub recent: VecDeque<CapturedPacket>,
    pub old: Vec<CapturedPacket>,
    pub count: u64,
}

/// Records gossip packets until it is dropped.
#[derive(Debug)]
pub struct PacketCapture {
    store: Arc<Mutex<PacketStore>>,
    stop: Arc<AtomicBool>,
}

impl PacketCapture {
    /// Starts capturing packets between hosts whose addresses begin with `subnet`.
    ///
    /// # Errors
    /// The system does not allow packet sockets.
    pub fn start(subnet: [u8; 3]) -> Result<Self> {
        let all_protocols = Protocol::from(i32::from(ETH_P_ALL.to_be()));
        let socket = Socket::new(Domain::from(AF_PACKET), Type::DGRAM, Some(all_protocols));
        let mut socket = socket.context("open a socket that sees packets")?;
        socket.set_read_timeout(Some(READ_TIMEOUT))?;
        let (store, stop) = (
            Arc::<Mutex<PacketStore>>::default(),
            Arc::<AtomicBool>::default(),
        );
        let (thread_store, thread_stop) = (store.clone(), stop.clone());
        std::thread::Builder::new()
            .name("capture".into())
            .spawn(move || {
                let mut buffer = [0; 2_048];
                while !thread_stop.load(Ordering::SeqCst) {
                    match socket.read(&mut buffer) {
                        Ok(length) => {
                            if let Some(captured) = parse_gossip_packet(&buffer[..length], subnet) {
                                thread_store.lock().insert(captured);
                            }
                        }
                        Err(error) if is_retryable(error.kind()) => {}
                        Err(error) => {
                            eprintln!("packets are recorded no longer: {error}");
                            return;
                        }
                    }
                }
            })?;
        Ok(Self { store, stop })
    }

    /// Calls `read` with the captured packets.
    pub fn with_store<T>(&self, read: impl FnOnce(&PacketStore) -> T) -> T {
        read(&self.store.lock())
    }
}

impl Drop for PacketCapture {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
    }
}

impl PacketStore {
    fn insert(&mut self, captured: CapturedPacket) {
        // Skip duplicates, because each packet is captured on two bridge ports.
        if self.recent.iter().rev().take(64).any(|it| *it == captured) {
            return;
        }
        self.count += 1;
        self.recent.push_back(captured);
        if self.recent.len() <= MAX_RECENT_PACKETS {
            return;
        }
        let Some(captured) = self.recent.pop_front() else {
            return;
        };
        if self.old.len() < MAX_OLD_PACKETS {
            self.old.push(captured);
        } else {
            // Reservoir sampling: every packet is equally likely to be retained.
            let index = rand::rng().random_range(0..self.count);
            if let Some(slot) = usize::try_from(index)
                .ok()
                .and_then(|index| self.old.get_mut(index))
            {
                *slot = captured;
            }
        }
    }
}

fn is_retryable(kind: ErrorKind) -> bool {
    matches!(
        kind,
        ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted
    )
}

/// Extracts the gossip packet from an IPv4 packet between two hosts of the subnet.
fn parse_gossip_packet(packet: &[u8], subnet: [u8; 3]) -> Option<CapturedPacket> {
    let first = *packet.first()?;
    let header = usize::from(first & 15) * 4;
    if first >> 4 != 4 || *packet.get(9)? != UDP {
        return None;
    }
    let address = |offset: usize| -> Option<Ipv4Addr> {
        let bytes: [u8; 4] = packet.get(offset..offset + 4)?.try_into().ok()?;
        (bytes[..3] == subnet).then(|| Ipv4Addr::from(bytes))
    };
    let udp = packet.get(header..)?;
    let number = |offset: usize| {
        Some(u16::from_be_bytes(
            udp.get(offset..offset + 2)?.try_into().ok()?,
        ))
    };
    let from = SocketAddrV4::new(address(12)?, number(0)?);
    let to = SocketAddrV4::new(address(16)?, number(2)?);
    let payload = udp.get(8..usize::from(number(4)?))?;
    // This excludes injected packets, whose source port is not the gossip port.
    (from.port() == GOSSIP_PORT && to.port() == GOSSIP_PORT && !payload.is_empty()).then(|| {
        CapturedPacket {
            from,
            to,
            payload: payload.to_vec(),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packet(from_port: u16, payload: &[u8]) -> Vec<u8> {
        let mut packet = vec![0x45; 20];
        packet[9] = UDP;
        packet[12..20].copy_from_slice(&[198, 18, 3, 1, 198, 18, 3, 2]);
        packet.extend(from_port.to_be_bytes());
        packet.extend(7000_u16.to_be_bytes());
        packet.extend((8 + payload.len() as u16).to_be_bytes());
        packet.extend([0, 0]);
        packet.extend(payload);
        packet
    }

    #[test]
    fn a_gossip_packet_is_recorded_and_nothing_else() {
        let subnet = [198, 18, 3];
        let captured = parse_gossip_packet(&packet(7000, b"KG2"), subnet).expect("gossip");
        assert_eq!(captured.payload, b"KG2");
        assert_eq!(captured.to, "198.18.3.2:7000".parse().expect("an address"));
        assert_eq!(
            parse_gossip_packet(&packet(40_000, b"KG2"), subnet),
            None,
            "our own"
        );
        assert_eq!(parse_gossip_packet(&packet(7000, b""), subnet), None);
        assert_eq!(
            parse_gossip_packet(&packet(7000, b"KG2"), [198, 18, 4]),
            None
        );
        let whole = packet(7000, b"KG2");
        for length in 0..whole.len() {
            assert_eq!(
                parse_gossip_packet(&whole[..length], subnet),
                None,
                "{length}"
            );
        }
    }

    #[test]
    fn what_passes_is_kept_once_and_within_bounds() {
        let mut store = PacketStore::default();
        for number in 0..10_000_u32 {
            let captured = parse_gossip_packet(&packet(7000, &number.to_be_bytes()), [198, 18, 3]);
            let captured = captured.expect("gossip");
            store.insert(captured.clone());
            store.insert(captured);
        }
        assert_eq!(store.count, 10_000);
        assert_eq!(
            (store.recent.len(), store.old.len()),
            (MAX_RECENT_PACKETS, MAX_OLD_PACKETS)
        );
    }
}
