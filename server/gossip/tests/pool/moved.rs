//! Tests members whose address changes while they run.

use crate::simulation::{GossipSimulation, addr_of, id_of};
use krakend_gossip::MemberState;

const MEMBERS: usize = 12;
const MOVED: usize = 7;

/// Creates a pool in which one member's address has changed without the member having noticed yet.
fn after_a_move(seed: u64) -> GossipSimulation {
    let mut sim = GossipSimulation::joined(MEMBERS, seed);
    let engine = sim.engines[MOVED].take();
    sim.engines.push(engine);
    sim.events.push(Vec::new());
    sim
}

fn announce_new_address(sim: &mut GossipSimulation) {
    sim.act(MEMBERS, |engine, now| {
        engine.set_address(now, addr_of(MEMBERS));
    });
}

fn all_see_new_address(sim: &GossipSimulation) -> bool {
    let others = sim.running().filter(|(index, _)| *index != MEMBERS);
    let mut views = others.map(|(_, engine)| engine.member(id_of(MOVED)));
    views.all(|it| {
        it.is_some_and(|it| it.state == MemberState::Alive && it.addr == addr_of(MEMBERS))
    })
}

fn moved_member_sees_all(sim: &GossipSimulation) -> bool {
    let others = (0..MEMBERS).filter(|it| *it != MOVED);
    let mut views = others.map(|subject| sim.view(MEMBERS, subject));
    views.all(|it| it == Some(MemberState::Alive))
}

#[test]
fn a_new_address_is_known_to_all_within_three_seconds() {
    let mut sim = after_a_move(41);
    sim.run(1_000);
    let before = sim.engines[MEMBERS]
        .as_ref()
        .unwrap()
        .identity()
        .incarnation;
    announce_new_address(&mut sim);
    let elapsed = sim.run_until(3_000, all_see_new_address);
    assert!(elapsed.is_some(), "{}", sim.describe());
    sim.run(30_000);
    assert!(all_see_new_address(&sim) && moved_member_sees_all(&sim));
    assert!(
        sim.engines[MEMBERS]
            .as_ref()
            .unwrap()
            .identity()
            .incarnation
            > before
    );
    assert!(
        sim.running()
            .all(|(_, engine)| engine.duplicates().is_empty())
    );
}

#[test]
fn a_member_that_notices_its_new_address_late_recovers_from_down() {
    let mut sim = after_a_move(42);
    let is_down = |sim: &GossipSimulation| sim.view(0, MOVED) == Some(MemberState::Down);
    assert!(sim.run_until(120_000, is_down).is_some());
    sim.run(60_000);
    assert!(!all_see_new_address(&sim));
    announce_new_address(&mut sim);
    let rejoined = |sim: &GossipSimulation| all_see_new_address(sim) && moved_member_sees_all(sim);
    assert!(
        sim.run_until(60_000, rejoined).is_some(),
        "{}",
        sim.describe()
    );
}

#[test]
fn an_unusable_address_is_not_advertised() {
    let mut sim = GossipSimulation::joined(3, 43);
    let before = sim.engines[0].as_ref().unwrap().identity();
    sim.act(0, |engine, now| {
        engine.set_address(now, "0.0.0.0:7000".parse().unwrap());
        engine.set_address(now, addr_of(0));
    });
    assert_eq!(sim.engines[0].as_ref().unwrap().identity(), before);
}
