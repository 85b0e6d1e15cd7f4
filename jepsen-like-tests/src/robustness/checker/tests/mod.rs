//! Tests of the checkers, and helpers that build register histories.

mod blocking;
mod generated;
mod handwritten;
mod other_checks;

use super::linearizability::{LinearizabilityVerdict, SearchBudget, TimedCall, check};
use super::register::{RegisterCall, RegisterModel};

/// A write on top of `parent` that was acknowledged as version `number`.
fn publish(parent: u64, value: u64, number: u64, times: (u64, u64)) -> TimedCall<RegisterCall> {
    TimedCall {
        call: RegisterCall::Publish {
            parent: nonzero(parent),
            value,
            number: Some(number),
        },
        from_ns: times.0,
        to_ns: Some(times.1),
    }
}

/// A write whose outcome is unknown.
fn indeterminate_write(parent: u64, value: u64, from_ns: u64) -> TimedCall<RegisterCall> {
    TimedCall {
        call: RegisterCall::Publish {
            parent: nonzero(parent),
            value,
            number: None,
        },
        from_ns,
        to_ns: None,
    }
}

fn conflict(parent: u64, times: (u64, u64)) -> TimedCall<RegisterCall> {
    TimedCall {
        call: RegisterCall::Conflict {
            parent: nonzero(parent),
        },
        from_ns: times.0,
        to_ns: Some(times.1),
    }
}

/// A read that returned version `number` with `value`. Number 0 means that there was no version.
fn read(number: u64, value: u64, times: (u64, u64)) -> TimedCall<RegisterCall> {
    TimedCall {
        call: RegisterCall::Read((number > 0).then_some((number, value))),
        from_ns: times.0,
        to_ns: Some(times.1),
    }
}

fn nonzero(value: u64) -> Option<u64> {
    (value > 0).then_some(value)
}

fn verdict(history: &[TimedCall<RegisterCall>]) -> LinearizabilityVerdict {
    check(&RegisterModel, history, SearchBudget::default())
}

fn is_linearizable(history: &[TimedCall<RegisterCall>]) -> bool {
    match verdict(history) {
        LinearizabilityVerdict::Linearizable => true,
        LinearizabilityVerdict::Violation { .. } => false,
        LinearizabilityVerdict::Unknown { reason } => panic!("{reason}"),
    }
}
