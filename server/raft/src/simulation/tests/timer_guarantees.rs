//! Tests the failover times and the leader stability that the Raft timers guarantee.

use std::time::Duration;

use super::super::{
    elections::{
        ElectionScenario, FollowerIsolation, run_election_scenario, run_with_silent_partition,
    },
    multi_site::run_multi_site,
};
use crate::timers::RaftTimers;

const HALF_A_SECOND: Duration = Duration::from_millis(500);

fn assert_no_election(scenario: ElectionScenario, seeds: u64) {
    for seed in 0..seeds {
        let outcome = run_election_scenario(seed, scenario);
        assert!(outcome.result.is_ok(), "{}", outcome.failure_report(seed));
    }
}

#[test]
fn a_write_waits_a_second_and_a_half_for_the_successor_of_a_leader_that_is_cut_off() {
    let mut latencies = Vec::new();
    for seed in 0..21 {
        let (outcome, wait) = run_with_silent_partition(seed);
        assert!(outcome.result.is_ok(), "{}", outcome.failure_report(seed));
        latencies.push(wait);
    }
    latencies.sort();
    let median = latencies[latencies.len() / 2];
    assert!(median <= Duration::from_millis(1_500), "{latencies:?}");
    println!("{median:?} in the median of {latencies:?}");
}

#[test]
fn a_leader_whose_process_stands_still_for_half_a_second_stays_leader() {
    assert_no_election(ElectionScenario::Pause(HALF_A_SECOND), 20);
    // As a control, a longer pause shows that this scenario does detect an election.
    let outcome = run_election_scenario(0, ElectionScenario::Pause(4 * HALF_A_SECOND));
    let reason = outcome.result.expect_err("another leader");
    assert!(reason.starts_with("elections"), "{reason}");
}

#[test]
fn a_leader_whose_disk_stalls_for_half_a_second_stays_leader() {
    assert_no_election(ElectionScenario::Stall(HALF_A_SECOND), 20);
}

#[test]
fn a_follower_that_was_cut_off_for_ten_seconds_returns_to_the_same_leader_and_term() {
    let isolate = |can_receive, can_send, uses_pre_vote| {
        ElectionScenario::IsolateFollower(FollowerIsolation {
            can_receive,
            can_send,
            uses_pre_vote,
        })
    };
    for (can_receive, can_send) in [(false, false), (false, true), (true, false)] {
        assert_no_election(isolate(can_receive, can_send, true), 10);
    }
    // Without pre-vote, a follower that receives no heartbeats returns with a higher term and deposes the leader.
    for can_send in [false, true] {
        let outcome = run_election_scenario(0, isolate(false, can_send, false));
        let reason = outcome.result.expect_err("another term");
        assert!(reason.starts_with("elections"), "{reason}");
    }
}

#[test]
fn a_group_at_rest_elects_nobody_for_ten_minutes() {
    assert_no_election(ElectionScenario::Idle(Duration::from_secs(600)), 1);
}

#[test]
fn between_sites_a_leader_stays_over_three_seconds_of_silence_and_is_succeeded_after_twelve() {
    for seed in 0..5 {
        let outcome = run_multi_site(seed, RaftTimers::wan(), Duration::from_secs(3));
        assert!(outcome.result.is_ok(), "{}", outcome.failure_report(seed));
    }
}

#[test]
fn the_default_timers_work_with_a_quarter_of_a_second_between_managers() {
    for seed in 0..10 {
        let outcome = run_multi_site(seed, RaftTimers::lan(), Duration::ZERO);
        assert!(outcome.result.is_ok(), "{}", outcome.failure_report(seed));
    }
}
