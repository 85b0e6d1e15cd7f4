//! Runs the simulation scenarios over many seeds.

mod timer_guarantees;

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::{Duration, Instant},
};

use super::{
    forming::{WipeTarget, run_forming_with_faults, run_interrupted},
    late_apply::run_with_late_apply,
    late_response::{run_with_late_response, run_with_resumed_leader},
    run::{
        SimulationOutcome, run, run_with_lost_entries, run_with_lost_join, run_with_replacements,
    },
};
use crate::planted_bugs::{PlantedBug, SIMULATED_BUG};
use parking_lot::Mutex;

/// The usual number of seeds. `cargo xtask e2e long-runs` uses five times as many for each scenario (`KRAKEND_SIM_TIMES`).
const SEEDS: u64 = 100;
const THREADS: usize = 2;
/// Each planted bug must be found within this many seeds.
const MAX_SEEDS_PER_BUG: u64 = 400;

fn env_number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().expect("a number"))
}

/// The combined result of simulating many seeds.
#[derive(Default)]
struct SimulationSummary {
    events: u64,
    elapsed: Duration,
    /// The first seed that fails.
    failure: Option<(u64, SimulationOutcome)>,
}

type ScenarioFn = fn(u64) -> SimulationOutcome;

/// Runs seeds in parallel until one fails.
fn first_failure(
    seeds: std::ops::Range<u64>,
    bug: Option<PlantedBug>,
    scenario: ScenarioFn,
) -> SimulationSummary {
    let next = AtomicU64::new(seeds.start);
    let summary = Mutex::new(SimulationSummary::default());
    let worker = || {
        SIMULATED_BUG.set(bug);
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return;
            }
            let outcome = scenario(seed);
            let mut summary = summary.lock();
            summary.events += outcome.trace.events;
            summary.elapsed += outcome.elapsed;
            let is_first = summary.failure.as_ref().is_none_or(|(it, _)| seed < *it);
            if outcome.result.is_err() && is_first {
                next.store(seeds.end, Ordering::Relaxed);
                summary.failure = Some((seed, outcome));
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(worker);
        }
    });
    summary.into_inner()
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in [1, 3, 4] {
        let (first, second) = (run(seed), run(seed));
        assert_eq!(first.trace.hash(), second.trace.hash(), "seed {seed}");
        assert_eq!(first.trace.events, second.trace.events, "seed {seed}");
        assert_eq!(first.elapsed, second.elapsed, "seed {seed}");
    }
    assert_ne!(run(1).trace.hash(), run(3).trace.hash(), "the seed decides");
}

/// Asserts that the scenario passes for a range of seeds. `KRAKEND_SIM_SEEDS` sets the count and `KRAKEND_SIM_SEED` the first
/// seed. With a single seed, every event is printed.
fn assert_seeds_pass(default_count: u64, scenario: ScenarioFn) {
    let default_count = default_count * env_number("KRAKEND_SIM_TIMES").unwrap_or(1);
    let first = env_number("KRAKEND_SIM_SEED");
    let count = env_number("KRAKEND_SIM_SEEDS").unwrap_or(first.map_or(default_count, |_| 1));
    let first = first.unwrap_or(0);
    if count == 1 {
        let outcome = scenario(first);
        outcome.trace.lines().for_each(|line| println!("{line}"));
        assert!(outcome.result.is_ok(), "{}", outcome.failure_report(first));
        return;
    }
    let started = Instant::now();
    let summary = first_failure(first..first + count, None, scenario);
    if let Some((seed, outcome)) = summary.failure {
        panic!("{}", outcome.failure_report(seed));
    }
    println!(
        "{count} seeds from {first}: {} events in {:.0?} of simulated time, {:.1?} of real time",
        summary.events,
        summary.elapsed,
        started.elapsed()
    );
}

#[test]
fn no_seed_breaks_a_group() {
    assert_seeds_pass(SEEDS, run);
}

/// The initiator crashes right after persisting the group id, usually before the first entry is on disk.
#[test]
fn a_group_forms_when_the_one_that_begins_it_dies() {
    assert_seeds_pass(4, |seed| run_interrupted(seed, WipeTarget::Initiator));
    assert_seeds_pass(4, |seed| run_interrupted(seed, WipeTarget::Another));
}

#[test]
fn one_group_forms_whatever_breaks_meanwhile() {
    assert_seeds_pass(20, run_forming_with_faults);
}

#[test]
fn a_manager_whose_state_is_ahead_of_its_log_starts_again() {
    assert_seeds_pass(2, run_with_lost_entries);
}

#[test]
fn a_newcomer_asks_again_when_the_entry_that_let_it_in_is_lost() {
    assert_seeds_pass(2, run_with_lost_join);
}

#[test]
fn whoever_is_removed_or_loses_its_disk_is_replaced() {
    assert_seeds_pass(2, run_with_replacements);
}

#[test]
fn a_paused_leader_is_not_confirmed_by_outdated_responses() {
    assert_seeds_pass(2, run_with_late_response);
}

#[test]
fn a_paused_leader_is_not_confirmed_by_a_voter_of_its_successor() {
    assert_seeds_pass(2, run_with_resumed_leader);
}

#[test]
fn reads_never_go_backwards_when_the_leader_applies_late() {
    assert_seeds_pass(2, run_with_late_apply);
}

/// Checks that the simulation finds each planted bug. Otherwise a passing run would prove nothing.
mod planted {
    use super::{
        MAX_SEEDS_PER_BUG, PlantedBug, ScenarioFn, first_failure, run, run_with_resumed_leader,
    };

    fn assert_found(bug: PlantedBug) {
        assert_found_by(run, bug);
    }

    fn assert_found_by(scenario: ScenarioFn, bug: PlantedBug) {
        // The search begins at the seed that is known to find the bug. An outdated one only costs time.
        let start = match bug {
            PlantedBug::AckBeforeFsync => 39,
            _ => 0,
        };
        let failure = [start..MAX_SEEDS_PER_BUG, 0..start]
            .into_iter()
            .find_map(|seeds| first_failure(seeds, Some(bug), scenario).failure);
        let (seed, outcome) = failure.unwrap_or_else(|| panic!("{bug:?} is not found"));
        let reason = outcome.result.unwrap_err();
        println!("{bug:?} is found by seed {seed}: {reason}");
    }

    #[test]
    fn a_vote_that_is_not_on_disk_is_found() {
        assert_found(PlantedBug::VoteNotPersisted);
    }

    #[test]
    fn an_acknowledgement_before_the_fsync_is_found() {
        assert_found(PlantedBug::AckBeforeFsync);
    }

    #[test]
    fn a_read_without_a_read_index_is_found() {
        assert_found(PlantedBug::ReadWithoutReadIndex);
    }

    #[test]
    fn a_deposed_leader_that_is_confirmed_is_found() {
        assert_found_by(run_with_resumed_leader, PlantedBug::ConfirmIgnoresVote);
    }

    #[test]
    fn an_entry_that_is_applied_twice_is_found() {
        assert_found(PlantedBug::ApplyTwice);
    }

    #[test]
    fn a_forgotten_idempotency_key_is_found() {
        assert_found(PlantedBug::IdempotencyForgotten);
    }

    #[test]
    fn a_precondition_that_is_ignored_is_found() {
        assert_found(PlantedBug::PreconditionIgnored);
    }
}
