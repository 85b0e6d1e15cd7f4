//! What clients asked, what came of it, and when: the only thing that the checkers look at.

mod operation;
mod recorder;

pub use operation::{
    ClientAction, ClientOperation, ObservedVersion, OperationOutcome, OperationOutput, StreamEvent,
    fleet_name,
};
pub use recorder::{HistoryRecorder, RunClock, write_json_lines};
