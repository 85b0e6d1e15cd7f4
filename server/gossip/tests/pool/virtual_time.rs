//! Tests the gossip engine in virtual time. The random seeds are fixed and printed.

use crate::simulation::{GossipSimulation, addr_of, id_of};
use krakend_gossip::{
    ClusterHint, GossipConfig, LeaderHint, MemberIdentity, MemberRole, MemberState,
};

fn hint(term: u64, generation: u64) -> ClusterHint {
    ClusterHint {
        leader: Some(LeaderHint {
            id: id_of(0),
            term,
            node_addr: "manager-a:7000".into(),
        }),
        managers: vec!["manager-a:7000".into(), "manager-b:7000".into()],
        generation: (1, generation),
    }
}

#[test]
fn fifty_members_find_each_other_through_one_seed() {
    for seed in 1..=3 {
        let mut sim = GossipSimulation::joined(50, seed);
        println!("all see all after {} ms", sim.now);
        assert!(sim.now <= 20_000, "{}", sim.describe());
        sim.run(30_000);
        assert!(sim.all_see_all(), "{}", sim.describe());
    }
}

#[test]
fn a_death_is_known_to_all_of_thirty_within_four_seconds() {
    for seed in 1..=8 {
        let mut sim = GossipSimulation::joined(30, seed);
        sim.run(10_000);
        sim.kill(7);
        let elapsed = sim.run_until(30_000, |sim| sim.all_see(7, MemberState::Down));
        println!("known to all after {elapsed:?} ms");
        assert!(elapsed.is_some_and(|ms| ms <= 4_000), "{}", sim.describe());
    }
}

#[test]
fn two_halves_that_held_each_other_for_dead_merge_again() {
    for seed in 1..=3 {
        let mut sim = GossipSimulation::joined(10, seed);
        let (left, right): (Vec<usize>, Vec<usize>) = (0..10).partition(|index| index % 2 == 0);
        sim.partition(&left, &right);
        let apart = sim.run_until(30_000, |sim| {
            let sees = |a: usize, b: usize| sim.view(a, b) == Some(MemberState::Down);
            left.iter()
                .all(|l| right.iter().all(|r| sees(*l, *r) && sees(*r, *l)))
        });
        assert!(apart.is_some(), "{}", sim.describe());
        sim.run(600_000);
        sim.blocked_links.clear();
        let healed = sim.now;
        let elapsed = sim.run_until(60_000, GossipSimulation::all_see_all);
        println!("merged after {elapsed:?} ms");
        assert!(elapsed.is_some_and(|ms| ms <= 20_000), "{}", sim.describe());
        // Each half reports the other as down, but no member may accept that about its own half.
        let flaps = sim.events.iter().flatten();
        let flaps = flaps.filter(|(at, e)| *at > healed && e.state == MemberState::Down);
        assert_eq!(flaps.count(), 0);
    }
}

fn short_retention_config() -> GossipConfig {
    GossipConfig {
        forget_after_s: 60,
        ..GossipConfig::lan()
    }
}

#[test]
fn halves_that_were_apart_for_longer_than_the_dead_are_remembered_merge_again() {
    for seed in 1..=3 {
        // The members' only seed is dead, as when all managers are down.
        let mut sim = GossipSimulation::joined_with(11, seed, short_retention_config());
        sim.kill(0);
        let (left, right): (Vec<usize>, Vec<usize>) = (1..11).partition(|index| index % 2 == 0);
        sim.partition(&left, &right);
        sim.run(1_800_000);
        assert_eq!(sim.view(1, 2), Some(MemberState::Down));
        sim.blocked_links.clear();
        let elapsed = sim.run_until(240_000, GossipSimulation::all_see_all);
        println!("merged after {elapsed:?} ms");
        assert!(elapsed.is_some(), "{}", sim.describe());
    }
}

#[test]
fn of_many_that_died_long_ago_the_last_few_are_remembered() {
    let mut sim = GossipSimulation::joined_with(1, 1, short_retention_config());
    let dead = |index: usize| MemberIdentity {
        id: id_of(index),
        role: MemberRole::Node,
        addr: addr_of(index),
        incarnation: 1,
    };
    let dead: Vec<_> = (1..=200).map(|it| (dead(it), it as u64)).collect();
    sim.act(0, |engine, _| engine.assume_alive(&dead));
    let remembered = |sim: &GossipSimulation| {
        sim.running()
            .map(|(_, it)| it.members().len())
            .sum::<usize>()
    };
    let elapsed = sim.run_until(7_200_000, |sim| remembered(sim) == 64);
    assert!(elapsed.is_some(), "{} are remembered", remembered(&sim));
    sim.run(600_000);
    assert_eq!(remembered(&sim), 64);
}

#[test]
fn round_trips_are_those_of_the_network_and_incarnations_those_of_the_members() {
    let mut sim = GossipSimulation::joined(4, 3);
    sim.run(30_000);
    for (index, engine) in sim.running() {
        for (other, other_engine) in sim.running().filter(|(other, _)| *other != index) {
            let details = engine.member_details(id_of(other)).expect("a member");
            assert_eq!(details.incarnation, other_engine.identity().incarnation);
            let elapsed = details.round_trip_ms.expect("it was probed");
            // The simulated one-way delay is up to 5 ms.
            assert!((2..=10).contains(&elapsed), "{elapsed} ms");
        }
        let round_trips = engine.round_trips_us();
        assert!(round_trips.len() > 20, "{} round trips", round_trips.len());
        assert!(round_trips.iter().all(|us| (2_000..=10_000).contains(us)));
    }
}

#[test]
fn a_member_cut_off_alone_comes_back() {
    let mut sim = GossipSimulation::joined(6, 4);
    sim.partition(&[5], &[0, 1, 2, 3, 4]);
    sim.run(60_000);
    assert!(sim.all_see(5, MemberState::Down) && sim.view(5, 0) == Some(MemberState::Down));
    sim.blocked_links.clear();
    let elapsed = sim.run_until(60_000, GossipSimulation::all_see_all);
    println!("back after {elapsed:?} ms");
    assert!(elapsed.is_some_and(|ms| ms <= 15_000), "{}", sim.describe());
}

#[test]
fn five_percent_loss_for_ten_minutes_makes_nobody_down() {
    let mut sim = GossipSimulation::joined(20, 5);
    sim.loss = 0.05;
    sim.run(600_000);
    let down = |(_, event): &&(u64, krakend_gossip::MemberEvent)| event.state == MemberState::Down;
    let false_downs = sim.events.iter().flatten().filter(down).count();
    let per_second = sim.bytes as f64 / 20.0 / (sim.now as f64 / 1_000.0);
    println!("{false_downs} false downs, {per_second:.0} bytes per member-second");
    assert_eq!(false_downs, 0);
}

#[test]
fn packets_that_arrive_twice_are_counted_and_change_nothing() {
    let mut sim = GossipSimulation::new(5, 6);
    sim.copies = 2;
    for index in 1..5 {
        sim.join(index, 0);
    }
    assert!(
        sim.run_until(20_000, GossipSimulation::all_see_all)
            .is_some()
    );
    sim.run(5_000);
    for (_, engine) in sim.running() {
        let counters = engine.counters();
        assert!(
            counters.replayed * 2 >= counters.packets_in - 20,
            "{counters:?}"
        );
        assert_eq!(counters.malformed + counters.bad_mac, 0, "{counters:?}");
    }
}

#[test]
fn a_paused_member_does_not_accuse_the_others_when_it_wakes() {
    let mut sim = GossipSimulation::joined(8, 7);
    sim.run(5_000);
    sim.frozen.insert(3);
    sim.run(30_000);
    assert!(sim.all_see(3, MemberState::Down), "{}", sim.describe());
    let woke = sim.now;
    sim.frozen.clear();
    let elapsed = sim.run_until(30_000, GossipSimulation::all_see_all);
    println!("back after {elapsed:?} ms");
    assert!(elapsed.is_some(), "{}", sim.describe());
    let accused = sim.events.iter().flatten().filter(|(at, event)| {
        *at >= woke && event.id != id_of(3) && event.state == MemberState::Down
    });
    assert_eq!(accused.count(), 0);
}

#[test]
fn a_restarted_member_is_alive_again_even_if_its_clock_was_set_back() {
    for incarnation in [2_000_000, 500] {
        let mut sim = GossipSimulation::joined(5, 8);
        sim.kill(4);
        let down = sim.run_until(20_000, |sim| sim.all_see(4, MemberState::Down));
        assert!(down.is_some(), "{}", sim.describe());
        sim.start(4, incarnation);
        sim.join(4, 1);
        let elapsed = sim.run_until(20_000, GossipSimulation::all_see_all);
        println!("back with bump {incarnation} after {elapsed:?} ms");
        assert!(elapsed.is_some(), "bump {incarnation}: {}", sim.describe());
    }
}

#[test]
fn a_member_that_leaves_is_left_everywhere_and_can_return() {
    let mut sim = GossipSimulation::joined(12, 9);
    sim.act(11, |engine, now| engine.begin_leave(now));
    let left = sim.run_until(5_000, |sim| {
        sim.engines[11]
            .as_ref()
            .is_some_and(|engine| engine.has_left())
    });
    assert!(left.is_some());
    sim.kill(11);
    let elapsed = sim.run_until(5_000, |sim| sim.all_see(11, MemberState::Left));
    println!("left everywhere after {elapsed:?} ms");
    assert!(elapsed.is_some(), "{}", sim.describe());
    let downs = sim
        .events
        .iter()
        .flatten()
        .filter(|(_, e)| e.state == MemberState::Down);
    assert_eq!(downs.count(), 0);
    sim.start(11, 9_000_000);
    sim.join(11, 5);
    assert!(
        sim.run_until(20_000, GossipSimulation::all_see_all)
            .is_some(),
        "{}",
        sim.describe()
    );
}

#[test]
fn a_mistaken_leave_notice_is_refuted_by_the_living() {
    let mut sim = GossipSimulation::joined(6, 10);
    sim.act(0, |engine, now| engine.announce_left(now, id_of(4)));
    assert_eq!(sim.view(0, 4), Some(MemberState::Left));
    let elapsed = sim.run_until(20_000, GossipSimulation::all_see_all);
    println!("refuted after {elapsed:?} ms");
    assert!(elapsed.is_some(), "{}", sim.describe());
}

#[test]
fn two_processes_with_one_id_do_not_flood_the_network() {
    let mut sim = GossipSimulation::joined(5, 11);
    sim.engines.push(None);
    sim.events.push(Vec::new());
    sim.start_as(5, id_of(4), 1_000_500);
    sim.join(5, 0);
    let before = sim.packets;
    sim.run(30_000);
    let per_member_second = (sim.packets - before) as f64 / 6.0 / 30.0;
    println!("{per_member_second:.1} packets per member-second");
    assert!(per_member_second < 60.0);
}

#[test]
fn a_hint_reaches_all_members_including_late_joiners() {
    let mut sim = GossipSimulation::joined(15, 12);
    sim.kill(14);
    sim.act(0, |engine, now| engine.set_hint(now, hint(3, 7)));
    let has_hint =
        |sim: &GossipSimulation| sim.running().all(|(_, engine)| engine.hint() == hint(3, 7));
    let elapsed = sim.run_until(20_000, has_hint);
    println!("known to all after {elapsed:?} ms");
    assert!(elapsed.is_some());
    sim.start(14, 5_000_000);
    sim.join(14, 9);
    assert!(sim.run_until(2_000, has_hint).is_some());
    sim.act(1, |engine, now| engine.set_hint(now, hint(2, 9)));
    let newer =
        |sim: &GossipSimulation| sim.running().all(|(_, engine)| engine.hint() == hint(3, 9));
    assert!(sim.run_until(20_000, newer).is_some());
}

#[test]
fn a_seed_that_starts_late_is_found() {
    let mut sim = GossipSimulation::new(4, 13);
    sim.kill(0);
    for index in 1..4 {
        sim.join(index, 0);
    }
    sim.run(60_000);
    sim.start(0, 2_000_000);
    let elapsed = sim.run_until(20_000, GossipSimulation::all_see_all);
    println!("found after {elapsed:?} ms");
    assert!(elapsed.is_some(), "{}", sim.describe());
}

#[test]
fn two_pools_that_never_met_merge_when_one_names_a_seed_of_the_other() {
    let mut sim = GossipSimulation::new(6, 14);
    for (index, seed) in [(1, 0), (2, 0), (4, 3), (5, 3)] {
        sim.join(index, seed);
    }
    sim.run(10_000);
    sim.act(5, |engine, now| engine.join(now, &[addr_of(1)]));
    assert!(
        sim.run_until(20_000, GossipSimulation::all_see_all)
            .is_some(),
        "{}",
        sim.describe()
    );
}

#[test]
fn twenty_percent_loss_for_ten_minutes_makes_nobody_down() {
    for seed in 15..=16 {
        let mut sim = GossipSimulation::joined(20, seed);
        sim.loss = 0.2;
        sim.run(600_000);
        let all = sim.events.iter().flatten();
        let suspected = all.clone().filter(|(_, e)| e.state == MemberState::Suspect);
        let down: Vec<_> = all.filter(|(_, e)| e.state == MemberState::Down).collect();
        let bytes = sim.bytes as f64 / 20.0 / (sim.now as f64 / 1_000.0);
        println!(
            "{} suspicions, {} downs, {bytes:.0} bytes per member-second",
            suspected.count(),
            down.len()
        );
        assert!(down.is_empty(), "{down:?}");
        // Probes that fail by random loss are settled among a few helpers, so the traffic stays low.
        assert!(bytes < 500.0, "{bytes:.0} bytes per member-second");
    }
}

#[test]
fn twenty_percent_loss_for_an_hour_makes_nobody_down() {
    let mut sim = GossipSimulation::joined(12, 17);
    sim.loss = 0.2;
    sim.run(3_600_000);
    let all = sim.events.iter().flatten();
    let suspected = all.clone().filter(|(_, e)| e.state == MemberState::Suspect);
    let down = all.filter(|(_, e)| e.state == MemberState::Down);
    let (suspected, down) = (suspected.count(), down.count());
    let engines = sim.running().map(|(_, engine)| engine.counters());
    let failed: u64 = engines.map(|counters| counters.probes_failed).sum();
    println!("{failed} probes failed, {suspected} suspicions, {down} downs");
    assert!(failed > 100, "loss that nobody notices proves nothing");
    assert_eq!(down, 0);
}

#[test]
fn the_same_seed_gives_the_same_packets_and_events() {
    let run = |seed| {
        let mut sim = GossipSimulation::joined(10, seed);
        sim.loss = 0.1;
        sim.kill(3);
        sim.run(20_000);
        (sim.packets, sim.bytes, sim.events)
    };
    let (first, second) = (run(18), run(18));
    assert!(first == second);
    assert!(first != run(19), "another seed is another run");
}

#[test]
fn a_member_that_stalls_again_and_again_makes_nobody_else_flap() {
    let mut sim = GossipSimulation::joined(8, 20);
    sim.run(5_000);
    let started = sim.now;
    for _ in 0..30 {
        sim.frozen.insert(3);
        sim.run(1_500);
        sim.frozen.clear();
        sim.run(1_000);
    }
    let mut all = sim.events.iter().flatten();
    let flapped = all.find(|(at, event)| {
        *at >= started && event.id != id_of(3) && event.state == MemberState::Down
    });
    assert_eq!(flapped, None);
    assert!(
        sim.run_until(20_000, GossipSimulation::all_see_all)
            .is_some()
    );
}

#[test]
fn a_node_whose_seeds_are_all_gone_finds_the_managers_through_a_node() {
    let mut sim = GossipSimulation::joined(8, 21);
    sim.act(0, |engine, now| engine.set_hint(now, hint(5, 1)));
    sim.run(5_000);
    sim.kill(7);
    for manager in 0..3 {
        sim.kill(manager);
    }
    sim.run(20_000);
    sim.start(7, 9_000_000);
    sim.join(7, 5);
    let has_hint = |sim: &GossipSimulation| {
        let mut all = sim.running();
        all.any(|(index, engine)| index == 7 && engine.hint() == hint(5, 1))
    };
    assert!(sim.run_until(5_000, has_hint).is_some());
}

#[test]
fn two_processes_with_one_id_are_told_apart_from_one_that_moved() {
    let duplicates = |sim: &GossipSimulation, index: usize| {
        let engine = sim.engines[index].as_ref().expect("it runs");
        engine
            .duplicates()
            .iter()
            .map(|it| (it.id, it.addrs))
            .collect::<Vec<_>>()
    };
    // The member restarts at another address, and its old process never sends again.
    let mut sim = GossipSimulation::joined(6, 22);
    sim.kill(5);
    sim.engines.push(None);
    sim.events.push(Vec::new());
    sim.start_as(6, id_of(5), 2_000_000);
    sim.join(6, 0);
    let moved = |sim: &GossipSimulation| {
        let known_addr =
            |engine: &krakend_gossip::GossipEngine| engine.member(id_of(5)).map(|it| it.addr);
        sim.running()
            .all(|(index, engine)| index == 6 || known_addr(engine) == Some(addr_of(6)))
    };
    assert!(sim.run_until(10_000, moved).is_some(), "{}", sim.describe());
    sim.run(30_000);
    for index in 0..5 {
        assert_eq!(duplicates(&sim, index), []);
    }
    // Now two processes run with the same id.
    sim.start_as(5, id_of(5), 2_500_000);
    sim.join(5, 1);
    let duplicate_reported =
        |sim: &GossipSimulation| (0..5).all(|index| !duplicates(sim, index).is_empty());
    let elapsed = sim.run_until(60_000, duplicate_reported);
    println!("told apart after {elapsed:?} ms");
    assert!(elapsed.is_some());
    let (id, mut addrs) = duplicates(&sim, 2)[0];
    addrs.sort();
    assert_eq!((id, addrs), (id_of(5), [addr_of(5), addr_of(6)]));
}

#[test]
fn a_withdrawn_member_is_distinguished_from_one_that_left() {
    let mut sim = GossipSimulation::joined(8, 31);
    sim.act(6, |engine, now| engine.begin_leave(now));
    sim.act(7, |engine, now| engine.begin_withdrawal(now));
    sim.run(300);
    sim.kill(6);
    sim.kill(7);
    let propagated = |sim: &GossipSimulation| {
        sim.all_see(6, MemberState::Left) && sim.all_see(7, MemberState::Withdrawn)
    };
    let elapsed = sim.run_until(5_000, propagated);
    assert!(elapsed.is_some(), "{}", sim.describe());
    sim.run(60_000);
    assert!(propagated(&sim), "{}", sim.describe());
    // The withdrawn member rejoins by itself.
    sim.start(7, 2_000_000);
    sim.join(7, 2);
    let rejoined = sim.run_until(20_000, |sim| sim.all_see(7, MemberState::Alive));
    assert!(rejoined.is_some(), "{}", sim.describe());
}

#[test]
fn a_liveness_check_proves_that_the_member_was_alive_after_it_began() {
    let mut sim = GossipSimulation::joined(6, 41);
    let checked_at = sim.now + 1;
    sim.run(1);
    sim.act(0, |engine, now| engine.check_liveness(now, id_of(4)));
    sim.kill(5);
    sim.act(0, |engine, now| engine.check_liveness(now, id_of(5)));
    sim.run(5_000);
    let confirmed_at = |sim: &GossipSimulation, subject| {
        let engine = sim.engines[0].as_ref().expect("it runs");
        engine.confirmed_alive_ms(id_of(subject))
    };
    assert!(confirmed_at(&sim, 4).is_some_and(|began| began + 1_000 >= checked_at));
    assert_eq!(confirmed_at(&sim, 5), None, "it was dead");
    assert_eq!(confirmed_at(&sim, 3), None, "it was not asked");
    // With the direct path blocked, the check succeeds through indirect probes.
    sim.partition(&[0], &[4]);
    let partitioned_at = sim.now;
    let is_confirmed =
        |sim: &GossipSimulation| confirmed_at(sim, 4).is_some_and(|began| began > partitioned_at);
    let mut attempts = 0;
    while !is_confirmed(&sim) && attempts < 40 {
        sim.act(0, |engine, now| engine.check_liveness(now, id_of(4)));
        sim.run(250);
        attempts += 1;
    }
    assert!(is_confirmed(&sim), "{}", sim.describe());
}
