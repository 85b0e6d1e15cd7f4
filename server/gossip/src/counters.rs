//! Traffic and failure counters of one gossip member.

/// Counts the packets that were sent, received and rejected since startup.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GossipCounters {
    /// Datagrams received, including rejected ones.
    pub packets_in: u64,
    /// Bytes received, including those of rejected datagrams.
    pub bytes_in: u64,
    /// Datagrams that the engine produced for sending.
    pub packets_out: u64,
    /// Bytes that the engine produced for sending.
    pub bytes_out: u64,
    /// Packets whose MAC is wrong, or was made with a key that is not in the key ring.
    pub bad_mac: u64,
    /// Authentic packets that were seen before, are older than the replay window, or carry our own id with a lower incarnation
    /// (usually from an earlier run of this member).
    pub replayed: u64,
    /// Packets in an unknown format, and authentic packets whose payload does not parse.
    pub malformed: u64,
    /// Packets longer than [`crate::MAX_PACKET_BYTES`].
    pub oversized: u64,
    /// Authentic packets from another process that uses our id with an incarnation at least as high as ours.
    pub same_id: u64,
    /// Datagrams that the socket failed to send.
    pub send_failed: u64,
    /// Probes by this member that received no ack.
    pub probes_failed: u64,
    /// Suspicions about this member that it refuted.
    pub refuted: u64,
    /// Lifeguard's local health score now: 0 is healthy, 8 the worst.
    pub health: u64,
}
