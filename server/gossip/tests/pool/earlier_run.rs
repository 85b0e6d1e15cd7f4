//! Tests that replayed packets from a member's earlier run are distinguished from a duplicate process.

use crate::simulation::{GossipSimulation, addr_of, id_of, key_ring};
use krakend_gossip::{GossipConfig, GossipEngine, GossipEngineOptions, MemberIdentity, MemberRole};

const SUBJECT: usize = 3;

/// Returns the `Hello` packet that a run of member [`SUBJECT`] outside the simulation sends to member 0. The tests replay it to
/// the member itself.
fn hello_from_earlier_run(incarnation: u64, instance: u64) -> Vec<u8> {
    let mut run = GossipEngine::new(GossipEngineOptions {
        identity: MemberIdentity {
            id: id_of(SUBJECT),
            role: MemberRole::Node,
            addr: addr_of(SUBJECT),
            incarnation,
        },
        keys: key_ring(&[1]),
        config: GossipConfig::lan(),
        seed: instance,
        instance,
        now_ms: 0,
    })
    .expect("settings fit");
    run.join(0, &[addr_of(0)]);
    let mut packets = run.take_output().packets;
    packets.pop().expect("a hello").1.to_vec()
}

fn subject(sim: &GossipSimulation) -> &GossipEngine {
    sim.engines[SUBJECT].as_ref().expect("it runs")
}

#[test]
fn a_packet_of_an_earlier_run_counts_as_a_replay_and_not_as_a_duplicate() {
    let mut sim = GossipSimulation::joined(5, 51);
    let old: Vec<_> = (0..4)
        .map(|run| hello_from_earlier_run(900_000 + run, 700 + run))
        .collect();
    sim.kill(SUBJECT);
    sim.start(SUBJECT, 2_000_000);
    sim.join(SUBJECT, 0);
    assert!(
        sim.run_until(20_000, GossipSimulation::all_see_all)
            .is_some()
    );
    let before = subject(&sim).counters();
    for packet in &old {
        sim.act(SUBJECT, |engine, now| engine.handle_packet(now, packet));
    }
    let after = subject(&sim).counters();
    assert_eq!(after.replayed, before.replayed + 4);
    assert_eq!(after.same_id, before.same_id);
    assert_eq!(after.packets_out, before.packets_out, "nobody is answered");
    assert_eq!(subject(&sim).duplicates(), []);
    assert_eq!(subject(&sim).identity().incarnation, 2_000_000);
}

#[test]
fn an_earlier_run_whose_clock_was_ahead_is_superseded_once_and_is_no_duplicate() {
    let mut sim = GossipSimulation::joined(5, 52);
    let old = [
        hello_from_earlier_run(9_000_000, 700),
        hello_from_earlier_run(8_000_000, 701),
    ];
    sim.kill(SUBJECT);
    sim.start(SUBJECT, 2_000_000);
    sim.join(SUBJECT, 0);
    assert!(
        sim.run_until(20_000, GossipSimulation::all_see_all)
            .is_some()
    );
    for packet in &old {
        sim.act(SUBJECT, |engine, now| engine.handle_packet(now, packet));
    }
    assert_eq!(subject(&sim).identity().incarnation, 9_000_001);
    assert_eq!(subject(&sim).duplicates(), []);
    sim.run(60_000);
    assert!(sim.all_see_all(), "{}", sim.describe());
    assert_eq!(subject(&sim).duplicates(), []);
}

/// After a member's clock was ahead once, each new run starts one incarnation above the highest that it learns of. The previous
/// run may have reached an even higher one.
#[test]
fn late_packets_of_an_earlier_run_are_not_reported_as_a_duplicate() {
    let mut sim = GossipSimulation::joined(5, 54);
    let mut earlier = sim.engines[SUBJECT].take().expect("it runs");
    sim.start(SUBJECT, 500_000);
    sim.join(SUBJECT, 0);
    let superseded = |sim: &GossipSimulation| {
        sim.all_see_all() && subject(sim).identity().incarnation > 1_000_000
    };
    assert!(sim.run_until(20_000, superseded).is_some());
    for index in [20, SUBJECT, 21, SUBJECT] {
        earlier.set_address(sim.now, addr_of(index));
    }
    assert!(earlier.identity().incarnation > subject(&sim).identity().incarnation);
    earlier.join(sim.now, &[addr_of(22)]);
    let (_, late) = earlier.take_output().packets.pop().expect("a hello");
    sim.act(0, |engine, now| engine.handle_packet(now, &late));
    let duplicate_reported = |sim: &GossipSimulation| {
        let mut all = sim.running();
        all.any(|(_, engine)| !engine.duplicates().is_empty())
    };
    assert_eq!(sim.run_until(40_000, duplicate_reported), None);
    assert!(subject(&sim).identity().incarnation > earlier.identity().incarnation);
    assert!(sim.all_see_all(), "{}", sim.describe());
}

#[test]
fn a_duplicate_with_a_lower_incarnation_is_detected_by_all_members() {
    let mut sim = GossipSimulation::joined(5, 53);
    let clone = 5;
    sim.engines.push(None);
    sim.events.push(Vec::new());
    // Start a clone whose clock is behind, and whose seeds include the original member.
    sim.start_as(clone, id_of(SUBJECT), 500_000);
    sim.join(clone, SUBJECT);
    sim.join(clone, 0);
    let duplicate_reported = |sim: &GossipSimulation| {
        let mut all = sim.running();
        all.all(|(_, engine)| !engine.duplicates().is_empty())
    };
    let elapsed = sim.run_until(60_000, duplicate_reported);
    println!("told after {elapsed:?} ms");
    assert!(elapsed.is_some_and(|ms| ms <= 30_000), "{elapsed:?}");
    let duplicate = subject(&sim).duplicates()[0];
    let mut addrs = duplicate.addrs;
    addrs.sort();
    assert_eq!(
        (duplicate.id, addrs),
        (id_of(SUBJECT), [addr_of(SUBJECT), addr_of(clone)])
    );
}
