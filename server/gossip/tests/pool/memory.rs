//! Tests how a member catches up on changes that happened while it was stopped or partitioned.

use crate::simulation::{GossipSimulation, id_of};
use krakend_gossip::{GossipConfig, GossipEngine, MemberState};

#[test]
fn restarted_managers_learn_of_a_leave_that_they_missed() {
    for seed in 71..=74 {
        let mut sim = GossipSimulation::joined(8, seed);
        (0..3).for_each(|manager| sim.kill(manager));
        sim.run(20_000);
        sim.act(7, |engine, now| engine.begin_leave(now));
        sim.run(1_000);
        sim.kill(7);
        (0..3).for_each(|manager| sim.start(manager, 5_000_000));
        let rejoined = sim.run_until(60_000, GossipSimulation::all_see_all);
        assert!(rejoined.is_some(), "{}", sim.describe());
        let started = sim.now;
        while sim.view(0, 7) != Some(MemberState::Left) && sim.now - started < 30_000 {
            sim.act(0, |engine, now| engine.check_liveness(now, id_of(7)));
            sim.run(250);
        }
        assert_eq!(
            sim.view(0, 7),
            Some(MemberState::Left),
            "{}",
            sim.describe()
        );
    }
}

#[test]
fn partitioned_members_learn_that_a_member_left_and_did_not_fail() {
    for seed in 75..=78 {
        let mut sim = GossipSimulation::joined(8, seed);
        sim.partition(&[0, 1, 2], &[3, 4, 5, 6, 7]);
        sim.run(20_000);
        assert_eq!(sim.view(0, 7), Some(MemberState::Down));
        sim.act(7, |engine, now| engine.begin_leave(now));
        sim.run(1_000);
        sim.kill(7);
        sim.blocked_links.clear();
        let healed = sim.run_until(60_000, GossipSimulation::all_see_all);
        assert!(healed.is_some(), "{}", sim.describe());
        let healed = sim.now;
        while sim.view(0, 7) != Some(MemberState::Left) && sim.now - healed < 30_000 {
            sim.act(0, |engine, now| engine.check_liveness(now, id_of(7)));
            sim.run(250);
        }
        let propagated = sim.run_until(5_000, |sim| sim.all_see(7, MemberState::Left));
        assert!(propagated.is_some(), "{}", sim.describe());
    }
}

#[test]
fn an_isolated_member_announces_its_leave_to_down_members() {
    let mut sim = GossipSimulation::joined(4, 79);
    (0..3).for_each(|manager| sim.kill(manager));
    sim.run(30_000);
    assert_eq!(sim.view(3, 0), Some(MemberState::Down));
    // The managers restart, and the only running node has had no contact with them yet.
    (0..3).for_each(|manager| sim.start(manager, 5_000_000));
    (1..3).for_each(|manager| sim.join(manager, 0));
    sim.act(3, |engine, now| engine.begin_leave(now));
    sim.run(500);
    let has_left = sim.engines[3].as_ref().map(|engine| engine.has_left());
    assert_eq!(has_left, Some(true));
    sim.kill(3);
    let propagated = sim.run_until(5_000, |sim| sim.all_see(3, MemberState::Left));
    assert!(propagated.is_some(), "{}", sim.describe());
}

/// Partitions ten members, whose only seed is dead, into two halves for half an hour, and then restarts each of them.
fn restarted_partition(seed: u64, restore_down_members: bool) -> GossipSimulation {
    let config = GossipConfig {
        forget_after_s: 60,
        ..GossipConfig::lan()
    };
    let mut sim = GossipSimulation::joined_with(11, seed, config);
    sim.kill(0);
    let (left, right): (Vec<usize>, Vec<usize>) = (1..11).partition(|index| index % 2 == 0);
    sim.partition(&left, &right);
    sim.run(1_800_000);
    for index in 1..11 {
        let down_members = sim.engines[index]
            .as_ref()
            .map(|engine| engine.down_members());
        let down_members = down_members
            .filter(|_| restore_down_members)
            .unwrap_or_default();
        sim.kill(index);
        sim.start(index, 9_000_000);
        sim.act(index, |engine, now| {
            engine.restore_down_members(now, &down_members)
        });
        // A restarted member rejoins through a member of its own half.
        sim.join(index, if index > 2 { index - 2 } else { index + 2 });
        sim.run(10_000);
    }
    sim
}

#[test]
fn halves_merge_again_although_all_their_members_were_started_again_meanwhile() {
    for seed in 81..=83 {
        let mut sim = restarted_partition(seed, true);
        assert_eq!(sim.view(1, 2), Some(MemberState::Down));
        sim.blocked_links.clear();
        let elapsed = sim.run_until(600_000, GossipSimulation::all_see_all);
        println!("merged after {elapsed:?} ms");
        assert!(elapsed.is_some(), "{}", sim.describe());
    }
    let mut sim = restarted_partition(84, false);
    sim.blocked_links.clear();
    let elapsed = sim.run_until(600_000, GossipSimulation::all_see_all);
    assert_eq!(elapsed, None, "nothing was to be remembered");
}

#[test]
fn all_members_distinguish_a_permanent_leave_from_a_stop() {
    let mut sim = GossipSimulation::joined(8, 32);
    sim.act(6, |engine, now| engine.begin_leave(now));
    sim.act(7, |engine, now| engine.begin_permanent_leave(now));
    sim.run(300);
    sim.kill(6);
    sim.kill(7);
    let propagated = |sim: &GossipSimulation| {
        sim.all_see(6, MemberState::Left) && sim.all_see(7, MemberState::Left)
    };
    let elapsed = sim.run_until(5_000, propagated);
    assert!(elapsed.is_some(), "{}", sim.describe());
    // A member that starts after the leave learns of it too.
    sim.kill(0);
    sim.start(0, 2_000_000);
    sim.join(0, 1);
    let all_see_permanent_leave = |sim: &GossipSimulation, subject| {
        let mut running = sim.running();
        running.all(|(_, engine)| engine.has_left_permanently(id_of(subject)))
    };
    let mut attempts = 0;
    while !all_see_permanent_leave(&sim, 7) && attempts < 40 {
        sim.act(0, |engine, now| engine.check_liveness(now, id_of(7)));
        sim.run(1_000);
        attempts += 1;
    }
    assert!(all_see_permanent_leave(&sim, 7), "{}", sim.describe());
    let stopped = |(_, engine): (usize, &GossipEngine)| engine.has_left_permanently(id_of(6));
    assert!(!sim.running().any(stopped));
    sim.start(7, 2_000_000);
    sim.join(7, 2);
    let rejoined = sim.run_until(20_000, |sim| sim.all_see(7, MemberState::Alive));
    assert!(rejoined.is_some(), "{}", sim.describe());
}
