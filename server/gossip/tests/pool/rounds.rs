//! Tests the probe rounds: their traffic in an idle pool, and how quickly they detect a failure.

use crate::simulation::{GossipSimulation, id_of};
use krakend_gossip::{ClusterHint, GossipConfig, LeaderHint, MemberState};

const MEMBERS: usize = 30;

fn hint() -> ClusterHint {
    let managers = ["10.0.0.1:7000", "10.0.0.2:7000", "10.0.0.3:7000"];
    ClusterHint {
        leader: Some(LeaderHint {
            id: id_of(0),
            term: 12,
            node_addr: managers[0].into(),
        }),
        managers: managers.map(String::from).to_vec(),
        generation: (1, 40),
    }
}

#[test]
fn a_quiet_pool_sends_a_tenth_less_than_one_of_memberlist() {
    // Payload bytes per second and member of memberlist 0.7 with its defaults, measured by `cargo xtask bench gossip`.
    const MEMBERLIST_BYTES_PER_S: f64 = 153.0;
    let mut sim = GossipSimulation::joined(MEMBERS, 61);
    sim.act(0, |engine, now| engine.set_hint(now, hint()));
    sim.run(60_000);
    let before = sim.bytes;
    sim.run(600_000);
    let bytes = (sim.bytes - before) as f64 / MEMBERS as f64 / 600.0;
    println!("{bytes:.1} bytes/s a member");
    assert!(bytes <= 0.9 * MEMBERLIST_BYTES_PER_S);
}

#[test]
fn all_probe_at_the_same_moments_whenever_they_began() {
    const SLICE_MS: u64 = 25;
    let mut sim = GossipSimulation::joined(MEMBERS, 62);
    sim.run(20_000);
    let slice = |sim: &mut GossipSimulation| {
        let before = sim.packets;
        sim.run(SLICE_MS);
        sim.packets - before
    };
    let mut sent: Vec<u64> = (0..1_200).map(|_| slice(&mut sim)).collect();
    let total: u64 = sent.iter().sum();
    sent.sort_unstable_by(|a, b| b.cmp(a));
    // A probe period has thirty slices, so the busiest tenth is three slices per period.
    let busiest: u64 = sent.iter().take(1_200 / 10).sum();
    println!("{busiest} of {total} packets in a tenth of the time");
    assert!(busiest * 10 >= total * 8);
}

/// Kills a member, and returns how long it takes until all others see it as down.
fn kill_and_time_detection(sim: &mut GossipSimulation, victim: usize) -> u64 {
    sim.kill(victim);
    let elapsed = sim.run_until(30_000, |sim| sim.all_see(victim, MemberState::Down));
    elapsed.unwrap_or_else(|| panic!("{}", sim.describe()))
}

#[test]
fn a_death_is_known_to_all_of_a_hundred_within_five_seconds() {
    for seed in 63..=66 {
        let mut sim = GossipSimulation::joined(100, seed);
        sim.run(10_000 + seed * 150);
        let elapsed = kill_and_time_detection(&mut sim, 42);
        println!("known to all after {elapsed} ms");
        assert!(elapsed <= 5_000);
    }
}

#[test]
fn members_whose_periods_differ_find_deaths_together_and_make_nobody_down() {
    // This happens during an upgrade, while some members run a release with a shorter probe period.
    let mut sim = GossipSimulation::new(0, 67);
    for index in 0..MEMBERS {
        let probe_period_ms = if index % 2 == 0 { 640 } else { 750 };
        sim.config = GossipConfig {
            probe_period_ms,
            ..GossipConfig::lan()
        };
        sim.engines.push(None);
        sim.events.push(Vec::new());
        sim.start(index, 1_000_000);
        if index > 0 {
            sim.join(index, 0);
        }
    }
    assert!(
        sim.run_until(60_000, GossipSimulation::all_see_all)
            .is_some()
    );
    sim.loss = 0.2;
    sim.run(600_000);
    let mut events = sim.events.iter().flatten();
    assert!(events.all(|(_, event)| event.state != MemberState::Down));
    sim.loss = 0.0;
    for victim in [6, 7] {
        let elapsed = kill_and_time_detection(&mut sim, victim);
        println!("known to all after {elapsed} ms");
        assert!(elapsed <= 4_000);
    }
}
