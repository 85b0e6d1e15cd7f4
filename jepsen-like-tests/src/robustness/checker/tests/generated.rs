//! Property tests on histories generated from a correct register, with and without an injected violation. Short histories are
//! also checked by brute force.

use proptest::prelude::*;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::super::linearizability::SequentialModel;
use super::super::register::RegisterState;
use super::*;

/// Simulates clients of one register. Each operation takes effect at an instant between its invocation and completion. Some
/// responses are lost, and those operations may take effect much later or never.
fn run_register(seed: u64, operations: usize, clients: usize) -> Vec<TimedCall<RegisterCall>> {
    let mut rng = StdRng::seed_from_u64(seed);
    // (time of effect, invocation time, completion time unless the response was lost)
    let mut effects: Vec<(u64, u64, Option<u64>)> = Vec::new();
    let mut idle_from = vec![0_u64; clients];
    for _ in 0..operations {
        let client = rng.random_range(0..clients);
        let from = idle_from[client] + rng.random_range(1..10);
        let duration = rng.random_range(1..30);
        let lost = rng.random_bool(0.1);
        let delay = if lost { rng.random_range(0..300) } else { 0 };
        let effect_time = from + rng.random_range(0..duration) + delay;
        idle_from[client] = from + duration;
        effects.push((effect_time, from, (!lost).then_some(from + duration)));
    }
    effects.sort_unstable();
    let mut state: RegisterState = None;
    let mut older: Vec<Option<u64>> = vec![None];
    let mut history = Vec::new();
    for (value, (_, from_ns, to_ns)) in (1_u64..).zip(effects) {
        let call = if rng.random_bool(0.4) && to_ns.is_some() {
            RegisterCall::Read(state)
        } else {
            let parent = if rng.random_bool(0.7) {
                state.map(|it| it.1)
            } else {
                older[rng.random_range(0..older.len())]
            };
            let never = to_ns.is_none() && rng.random_bool(0.5);
            let succeeds = parent == state.map(|it| it.1) && !never;
            let number = state.map_or(1, |it| it.0 + 1);
            if succeeds {
                state = Some((number, value));
                older.push(Some(value));
            }
            match to_ns {
                Some(_) if !succeeds => RegisterCall::Conflict { parent },
                Some(_) => RegisterCall::Publish {
                    parent,
                    value,
                    number: Some(number),
                },
                None => RegisterCall::Publish {
                    parent,
                    value,
                    number: None,
                },
            }
        };
        history.push(TimedCall {
            call,
            from_ns,
            to_ns,
        });
    }
    history
}

/// Decides linearizability by trying every order. Only feasible for short histories.
fn brute_force(
    history: &[TimedCall<RegisterCall>],
    done: &mut Vec<bool>,
    state: RegisterState,
) -> bool {
    let is_pending = |at: usize, done: &[bool]| !done[at] && history[at].to_ns.is_some();
    if !(0..history.len()).any(|at| is_pending(at, done)) {
        return true;
    }
    for next in 0..history.len() {
        if done[next] {
            continue;
        }
        let is_blocked = (0..history.len()).any(|other| {
            let before = history[other].to_ns;
            other != next
                && is_pending(other, done)
                && before.is_some_and(|it| it < history[next].from_ns)
        });
        if is_blocked {
            continue;
        }
        let Some(after) = RegisterModel.step(&state, &history[next].call) else {
            continue;
        };
        done[next] = true;
        if brute_force(history, done, after) {
            return true;
        }
        done[next] = false;
    }
    false
}

/// Makes a read return a value that was overwritten before the read began. This is always a violation, because values are never
/// reused.
fn make_stale(history: &mut [TimedCall<RegisterCall>], pick: usize) -> bool {
    let writes: Vec<(u64, u64, u64)> = history
        .iter()
        .filter_map(|timed| match timed.call {
            RegisterCall::Publish {
                value,
                number: Some(number),
                ..
            } => Some((number, value, timed.to_ns?)),
            _ => None,
        })
        .collect();
    let candidates: Vec<(usize, (u64, u64))> = history
        .iter()
        .enumerate()
        .filter(|(_, timed)| matches!(timed.call, RegisterCall::Read(_)))
        .flat_map(|(at, timed)| {
            let from_ns = timed.from_ns;
            let is_overwritten = |number: u64| {
                writes
                    .iter()
                    .any(|(other, _, to_ns)| *other > number && *to_ns < from_ns)
            };
            let old = writes
                .iter()
                .filter(move |(number, ..)| is_overwritten(*number));
            old.map(move |(number, value, _)| (at, (*number, *value)))
                .collect::<Vec<_>>()
        })
        .collect();
    let Some((at, seen)) = candidates.get(pick % candidates.len().max(1)) else {
        return false;
    };
    history[*at].call = RegisterCall::Read(Some(*seen));
    true
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn what_a_register_did_is_linearizable(seed: u64, operations in 1_usize..300, clients in 1_usize..8) {
        prop_assert!(is_linearizable(&run_register(seed, operations, clients)));
    }

    #[test]
    fn a_stale_read_in_what_a_register_did_is_found(seed: u64, operations in 20_usize..200, clients in 1_usize..8, pick: usize) {
        let mut history = run_register(seed, operations, clients);
        prop_assume!(make_stale(&mut history, pick));
        prop_assert!(!is_linearizable(&history));
    }

    #[test]
    fn a_value_that_nobody_wrote_is_found(seed: u64, operations in 1_usize..200, number in 1_u64..50) {
        let mut history = run_register(seed, operations, 4);
        let end = history.iter().filter_map(|timed| timed.to_ns).max().unwrap_or(0);
        history.push(read(number, u64::MAX, (end / 2, end + 1)));
        prop_assert!(!is_linearizable(&history));
    }

    #[test]
    fn an_acknowledged_write_that_is_missing_is_found(seed: u64, operations in 1_usize..200) {
        let mut history = run_register(seed, operations, 4);
        let chosen = history.iter().position(|timed| matches!(timed.call, RegisterCall::Publish { number: Some(_), .. }));
        prop_assume!(chosen.is_some());
        // Remove an acknowledged write whose value a read has returned.
        let Some(at) = chosen else { return Ok(()) };
        let RegisterCall::Publish { value, .. } = history[at].call else { return Ok(()) };
        prop_assume!(history.iter().any(|timed| matches!(timed.call, RegisterCall::Read(Some((_, seen))) if seen == value)));
        history.remove(at);
        prop_assert!(!is_linearizable(&history));
    }

    #[test]
    fn short_histories_are_decided_as_by_trying_every_order(seed: u64, operations in 1_usize..8, changes in proptest::collection::vec((0_usize..8, 0_u64..4, 0_u64..5), 0..3)) {
        let mut history = run_register(seed, operations, 3);
        for (at, number, value) in changes {
            let at = at % history.len();
            if let RegisterCall::Read(seen) = &mut history[at].call {
                *seen = (number > 0).then_some((number, value));
            }
        }
        let expected = brute_force(&history, &mut vec![false; history.len()], None);
        prop_assert_eq!(is_linearizable(&history), expected, "{:?}", history);
    }
}
