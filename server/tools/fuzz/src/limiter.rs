//! Fuzzes the packets of the fleet's rate limiter. They are authenticated, but may come from a node of another release.

use std::net::{Ipv4Addr, SocketAddr};

use krakend_limiter::{
    Admission, BucketKey, LimiterConfig, LimiterEngine, MAX_PACKET_BYTES, MILLISECOND, Member,
    MemberId, PacketAuthenticator, RateLimit,
};

use crate::FuzzTarget;

pub const PACKET: FuzzTarget = FuzzTarget {
    name: "limiter",
    check,
    // An acquire, grants, a release, an update and a ping, all from member 2.
    seeds: &[
        b"\x01\x02\0\0\0\0\0\0\0\x00\x05\x03\0\0\0\0\0\0\0\0\0\0\0\0\x40\x8f\x40\0\0\0\0\0\x40\x8f\x40\x00\x0a\0\0\0\0",
        b"\x01\x02\0\0\0\0\0\0\0\x01\x02\x01\0\0\0\x3f\x00\x01\x04\x00\0\0\x80\x3f\x09\x01\x06\x07\0\0\0\0\x00",
        b"\x01\x02\0\0\0\0\0\0\0\x02\x03\0\0\0\0\0\0\0\0\0\0\0\0\x40\x8f\x40\0\0\0\0\0\x40\x8f\x40\x00\x0a",
        b"\x01\x02\0\0\0\0\0\0\0\x03\x03\0\0\0\0\0\0\0\0\0\0\x3f\0\0\0\x3f\0\0\x80\x3f\x04",
    ],
};

/// The input is no authentic packet by itself. Whatever a peer seals, each request gets exactly one decision in time.
fn check(input: &[u8]) {
    let member = |id: u16| Member {
        id: MemberId(id.into()),
        address: SocketAddr::from((Ipv4Addr::LOCALHOST, id)),
        is_alive: true,
    };
    let [mut receiver, mut sender] = [1, 2].map(|id| {
        let mut authenticator = PacketAuthenticator::new(MemberId(id), id);
        authenticator.set_keys(&[[7; 32]], b"fleet");
        authenticator.set_members(&[member(1), member(2)]);
        authenticator
    });
    assert_eq!(receiver.open(member(2).address, input), None);
    let sealed = sender.seal(member(1).address, input).expect("a member");
    let opened = receiver.open(member(2).address, &sealed);
    assert_eq!(opened.map(|it| it.payload), Some(input));

    let limit = RateLimit::new(1_000.0, 1_000).expect("a limit");
    let mut engine = LimiterEngine::new(MemberId(1), LimiterConfig::default());
    engine.set_members(0, [member(1), member(2)].into());
    let mut waiters = Vec::new();
    for _ in 0..2 {
        for key in 0..8 {
            if let Admission::Pending(waiter) = engine.admit(0, BucketKey(key), limit) {
                waiters.push(waiter);
            }
        }
        engine.handle_packet(0, member(2).address, input);
    }
    (0..50).for_each(|ms| engine.handle_timeout(ms * MILLISECOND));
    let decided: Vec<_> = engine.decisions().map(|it| it.0).collect();
    assert!(decided.len() == waiters.len() && waiters.iter().all(|it| decided.contains(it)));
    engine.handle_timeout(1_000 * MILLISECOND);
    assert!(
        engine
            .transmits()
            .all(|it| it.packet.len() <= MAX_PACKET_BYTES)
    );
}
