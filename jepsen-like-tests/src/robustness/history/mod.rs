//! The history of client operations, with their outcomes and times. It is the checkers' only input.

mod operation;
mod recorder;

pub use operation::{
    ClientAction, ClientOperation, ObservedVersion, OperationOutcome, OperationOutput, StreamEvent,
    fleet_name,
};
pub use recorder::{HistoryRecorder, RunClock, write_json_lines};
