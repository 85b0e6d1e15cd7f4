//! Tests the planned budget together with its effect on the statistics.

use super::*;
use crate::series::tests::{TestCluster, endpoint, sample};
use crate::{Digest, FleetName, HOUR_MS, MINUTE_MS, VersionPublication, WindowTier};

fn voter(name: &str, memory_mib: u64, disk_mib: u64) -> VoterCapacity {
    VoterCapacity {
        name: name.into(),
        capacity: Some(ManagerCapacity {
            memory_bytes: memory_mib * MIB,
            disk_bytes: disk_mib * MIB,
        }),
    }
}

fn observation(voters: Vec<VoterCapacity>) -> BudgetObservation {
    BudgetObservation {
        leader: "a".into(),
        voters,
        configured_bytes: None,
        other_bytes: 0,
        leader_bytes: 0,
    }
}

/// Applies the planned command, and returns whether there was one.
fn reconcile(group: &mut TestCluster, observed: &BudgetObservation) -> bool {
    let planned = plan_budget(&group.state, observed);
    planned.map(|command| group.apply(command)).is_some()
}

fn limit_mib(group: &TestCluster) -> u64 {
    group.state.series_meta().max_bytes / MIB
}

/// Records about 100 kB of statistics in each of these hours. The names share no prefix, so closing saves little.
fn record_hours(group: &mut TestCluster, hours: u64) {
    let endpoints =
        (0..30).map(|index| endpoint(&format!("/{index}").repeat(500), &[(200, 1)], &[5.0]));
    let endpoints: Vec<_> = endpoints.collect();
    for _ in 0..hours {
        group.send(1, sample(group.now, endpoints.clone()));
        for _ in 0..2 {
            group.now += HOUR_MS / 2;
            group.apply(Command::Tick);
        }
    }
}

#[test]
fn the_scarcest_resource_of_any_voter_sets_the_budget() {
    let mut group = TestCluster::bootstrapped();
    for (voters, expected_mib, resource) in [
        (
            vec![voter("a", 4_096, 80_000), voter("b", 512, 80_000)],
            160,
            ManagerResource::Memory,
        ),
        (
            vec![voter("a", 4_096, 80_000), voter("b", 4_096, 1_000)],
            100,
            ManagerResource::Disk,
        ),
        (
            vec![voter("b", 4_096, 80_000)],
            768,
            ManagerResource::Memory,
        ),
    ] {
        assert!(reconcile(&mut group, &observation(voters)));
        let bottleneck = &group.state.budget().unwrap().bottleneck;
        assert_eq!(
            (bottleneck.manager.as_str(), bottleneck.resource),
            ("b", resource)
        );
        assert_eq!(limit_mib(&group), expected_mib);
    }
}

#[test]
fn noise_and_absent_voters_change_no_budget() {
    let mut group = TestCluster::bootstrapped();
    let large = || voter("a", 4_096, 80_000);
    reconcile(
        &mut group,
        &observation(vec![large(), voter("b", 4_096, 1_000)]),
    );
    let mut noisy = observation(vec![large(), voter("b", 4_096, 960)]);
    noisy.other_bytes = MIB / 2;
    assert!(!reconcile(&mut group, &noisy));
    let absent = VoterCapacity {
        name: "b".into(),
        capacity: None,
    };
    assert!(!reconcile(&mut group, &observation(vec![large(), absent])));
    assert!(reconcile(&mut group, &observation(vec![large()])));
}

#[test]
fn a_mistyped_limit_stops_growth_and_erases_nothing_until_it_is_confirmed() {
    let mut group = TestCluster::bootstrapped();
    let mut observed = observation(vec![voter("a", 4_096, 80_000)]);
    reconcile(&mut group, &observed);
    record_hours(&mut group, 100);
    let used_bytes = group.state.series_bytes();
    assert!(used_bytes > 3 * MIB, "{used_bytes}");

    observed.configured_bytes = Some(768);
    reconcile(&mut group, &observed);
    record_hours(&mut group, 20);
    assert!(!reconcile(&mut group, &observed));
    assert_eq!(group.state.series_meta().evicted, 0);
    assert_eq!(group.state.series_meta().max_bytes, used_bytes + 8 * MIB);
    assert!(group.state.unconfirmed_budget().is_some());

    // A confirmation of an earlier, higher budget cuts only that far.
    for statistics_bytes in [2 * MIB, MIB] {
        assert!(group.state.unconfirmed_budget().is_some());
        group.apply(Command::ConfirmBudget { statistics_bytes });
        group.advance(MINUTE_MS);
        let range = statistics_bytes - MIB / 4..=statistics_bytes;
        assert!(range.contains(&group.state.series_bytes()));
    }
    assert_eq!(group.state.unconfirmed_budget(), None);
}

#[test]
fn under_an_unconfirmed_budget_new_hours_take_the_space_of_minutes() {
    let mut group = TestCluster::bootstrapped();
    record_hours(&mut group, 8 * 24);
    let oldest_hour = |group: &TestCluster| group.state.oldest_window_key(WindowTier::FleetHour);
    let history_start = oldest_hour(&group);
    let used_bytes = group.state.series_bytes();
    let mut observed = observation(vec![voter("a", 4_096, 80_000)]);
    // The statistics are at their limit when it is mistyped, so they have no margin.
    for configured_bytes in [used_bytes, 768] {
        observed.configured_bytes = Some(configured_bytes);
        reconcile(&mut group, &observed);
    }
    record_hours(&mut group, 12);
    assert!(group.state.series_bytes() <= used_bytes);
    assert!(group.state.series_meta().evicted > 0);
    assert_eq!(oldest_hour(&group), history_start);
}

#[test]
fn correcting_the_limit_needs_no_confirmation() {
    let mut group = TestCluster::bootstrapped();
    record_hours(&mut group, 30);
    let mut observed = observation(vec![voter("a", 4_096, 80_000)]);
    for (configured_bytes, is_unconfirmed) in [(Some(1), true), (None, false)] {
        observed.configured_bytes = configured_bytes;
        reconcile(&mut group, &observed);
        assert_eq!(group.state.unconfirmed_budget().is_some(), is_unconfirmed);
    }
    assert_eq!(limit_mib(&group), 768);
}

#[test]
fn history_gives_way_to_other_records_down_to_a_quarter_of_the_budget() {
    let mut group = TestCluster::bootstrapped();
    let mut observed = observation(vec![voter("a", 64, 80_000)]);
    reconcile(&mut group, &observed);
    assert_eq!(limit_mib(&group), 8);
    record_hours(&mut group, 60);
    observed.other_bytes = 6 * MIB;
    reconcile(&mut group, &observed);
    group.advance(MINUTE_MS);
    assert_eq!(group.state.unconfirmed_budget(), None);
    assert!(group.state.series_meta().evicted > 0);
    assert!(group.state.series_bytes() <= 2 * MIB);
    assert!(!group.state.budget().unwrap().is_full);

    observed.other_bytes = 8 * MIB;
    reconcile(&mut group, &observed);
    assert!(group.state.budget().unwrap().is_full);
    assert_eq!(limit_mib(&group), 2);

    observed.voters[0].capacity = None;
    observed.voters.push(voter("b", 4_096, 80_000));
    assert!(!reconcile(&mut group, &observed), "it stays full");
}

#[test]
fn other_records_that_would_fill_a_disk_fill_the_state() {
    let mut group = TestCluster::bootstrapped();
    let mut observed = observation(vec![voter("a", 4_096, 200)]);
    for (other_mib, is_full) in [(25, false), (35, true)] {
        observed.other_bytes = other_mib * MIB;
        reconcile(&mut group, &observed);
        assert_eq!(group.state.budget().unwrap().is_full, is_full);
    }
}

#[test]
fn the_first_budget_waits_for_the_migration() {
    let mut group = TestCluster::at_level(12);
    record_hours(&mut group, 60);
    let observed = observation(vec![voter("a", 4_096, 20)]);
    group.apply(Command::RaiseFeatureLevel {
        level: crate::OLDEST_LEVEL,
        by: "admin".into(),
    });
    assert!(!reconcile(&mut group, &observed));
    while group.state.has_windows_to_close() {
        group.apply(Command::Tick);
    }
    assert!(reconcile(&mut group, &observed));
    assert!(group.state.unconfirmed_budget().is_some());
}

#[test]
fn a_rollback_takes_no_memory_for_its_document_even_after_a_restart() {
    let mut group = TestCluster::bootstrapped();
    let fleet = FleetName::default_fleet();
    for content in [1, 2, 1] {
        let parent = group.state.newest_version(&fleet);
        group.apply(Command::Publish(VersionPublication {
            fleet: fleet.clone(),
            parent: parent.map(|version| version.digest),
            digest: Digest([content; 32]),
            body: vec![content; 100_000].into(),
            size_bytes: 100_000,
            author: "admin".into(),
            message: String::new(),
        }));
    }
    let loaded = ClusterState::from_records(group.state.records()).unwrap();
    for state in [&group.state, &loaded] {
        let address = |number| state.version(&fleet, number).unwrap().body.as_ptr();
        assert_eq!(address(1), address(3));
        assert_ne!(address(1), address(2));
    }
}

#[test]
fn the_leaders_caches_shorten_the_history_but_stop_no_publication() {
    let mut group = TestCluster::bootstrapped();
    let observed = BudgetObservation {
        other_bytes: 100 * MIB,
        leader_bytes: 50 * MIB,
        ..observation(vec![voter("a", 512, 80_000)])
    };
    assert!(reconcile(&mut group, &observed));
    assert_eq!(limit_mib(&group), 40);
    assert!(!group.state.budget().unwrap().is_full);
}
