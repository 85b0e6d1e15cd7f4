//! Models a fleet's newest version as a compare-and-set register.

use super::linearizability::{SequentialModel, TimedCall};
use crate::robustness::history::{
    ClientAction, ClientOperation, OperationOutcome, OperationOutput,
};

/// The number and value of the newest version, or `None` before the first publication.
pub type RegisterState = Option<(u64, u64)>;

/// An operation on the register, with the result that the client observed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegisterCall {
    Read(RegisterState),
    /// A compare-and-set. `number` is `None` if the outcome is indeterminate.
    Publish {
        parent: Option<u64>,
        value: u64,
        number: Option<u64>,
    },
    /// A compare-and-set that failed because the newest version was not `parent`.
    Conflict {
        parent: Option<u64>,
    },
}

/// The register's sequential specification.
#[derive(Clone, Copy, Debug)]
pub struct RegisterModel;

impl SequentialModel for RegisterModel {
    type State = RegisterState;
    type Call = RegisterCall;

    fn initial(&self) -> RegisterState {
        None
    }

    fn step(&self, state: &RegisterState, call: &RegisterCall) -> Option<RegisterState> {
        match call {
            RegisterCall::Read(observed) => (observed == state).then_some(*state),
            RegisterCall::Conflict { parent } => {
                (state.map(|it| it.1) != *parent).then_some(*state)
            }
            RegisterCall::Publish {
                parent,
                value,
                number,
            } => {
                let next = state.map_or(1, |it| it.0 + 1);
                let is_valid =
                    state.map(|it| it.1) == *parent && number.is_none_or(|number| number == next);
                is_valid.then_some(Some((next, *value)))
            }
        }
    }
}

/// Returns the operations on one key that matter for linearizability, with their ids. Stale and indeterminate reads prove
/// nothing, and failed operations had no effect.
pub fn calls(key: usize, operations: &[ClientOperation]) -> Vec<(usize, TimedCall<RegisterCall>)> {
    let key_operations = operations
        .iter()
        .filter(|operation| operation.action.key() == Some(key));
    key_operations.filter_map(timed_call).collect()
}

fn timed_call(operation: &ClientOperation) -> Option<(usize, TimedCall<RegisterCall>)> {
    let (call, is_indeterminate) = match (&operation.action, &operation.outcome) {
        (
            ClientAction::Read { .. } | ClientAction::BlockingRead { stale: false, .. },
            OperationOutcome::Ok(OperationOutput::Newest { version, .. }),
        ) => {
            let newest = version.as_ref().map(|it| (it.number, it.value));
            (RegisterCall::Read(newest), false)
        }
        (ClientAction::Publish { parent, .. }, OperationOutcome::Conflict) => {
            (RegisterCall::Conflict { parent: *parent }, false)
        }
        (ClientAction::Publish { parent, value, .. }, outcome) => {
            let (number, is_indeterminate) = match outcome {
                OperationOutcome::Ok(OperationOutput::Published { number, .. }) => {
                    (Some(*number), false)
                }
                _ if operation.is_indeterminate() => (None, true),
                _ => return None,
            };
            let call = RegisterCall::Publish {
                parent: *parent,
                value: *value,
                number,
            };
            (call, is_indeterminate)
        }
        _ => return None,
    };
    let timed_call = TimedCall {
        call,
        from_ns: operation.invoked_ns,
        to_ns: (!is_indeterminate).then_some(operation.completed_ns),
    };
    Some((operation.id, timed_call))
}
