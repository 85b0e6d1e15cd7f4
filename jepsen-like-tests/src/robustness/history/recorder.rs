//! Records the invocation and completion of client operations.

use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, Result};
use parking_lot::Mutex;

use super::{ClientAction, ClientOperation, OperationOutcome};

/// The run's monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct RunClock(Instant);

impl RunClock {
    /// Starts the clock at zero.
    pub fn start() -> Self {
        Self(Instant::now())
    }

    /// Nanoseconds since the start.
    pub fn now_ns(&self) -> u64 {
        u64::try_from(self.0.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

/// Records operations. Clones share the same history.
#[derive(Clone, Debug)]
pub struct HistoryRecorder {
    pub clock: RunClock,
    operations: Arc<Mutex<Vec<ClientOperation>>>,
}

impl HistoryRecorder {
    /// Creates an empty recorder.
    pub fn new(clock: RunClock) -> Self {
        Self {
            clock,
            operations: Arc::default(),
        }
    }

    /// Records an invocation and returns the operation's id. The operation counts as indeterminate until it is completed.
    pub fn invoke(&self, client: usize, manager: usize, action: ClientAction) -> usize {
        let mut operations = self.operations.lock();
        let id = operations.len();
        operations.push(ClientOperation {
            id,
            client,
            manager,
            action,
            // Read under the lock, so that ids follow the order of invocation.
            invoked_ns: self.clock.now_ns(),
            completed_ns: u64::MAX,
            outcome: OperationOutcome::Indeterminate("never answered".into()),
        });
        id
    }

    /// Records an operation's outcome and completion time.
    pub fn complete(&self, id: usize, manager: usize, outcome: OperationOutcome) {
        let now = self.clock.now_ns();
        if let Some(operation) = self.operations.lock().get_mut(id) {
            operation.manager = manager;
            operation.completed_ns = now;
            operation.outcome = outcome;
        }
    }

    /// Returns all operations recorded so far.
    pub fn operations(&self) -> Vec<ClientOperation> {
        self.operations.lock().clone()
    }

    /// Returns the numbers of successful, definitely failed, and indeterminate operations.
    pub fn counts(&self) -> [usize; 3] {
        let mut counts = [0; 3];
        for operation in self.operations.lock().iter() {
            let index = match operation.outcome {
                OperationOutcome::Ok(_) => 0,
                OperationOutcome::Conflict | OperationOutcome::Failed(_) => 1,
                OperationOutcome::Indeterminate(_) | OperationOutcome::Unexpected(_) => 2,
            };
            counts[index] += 1;
        }
        counts
    }
}

/// Writes one JSON document per line.
///
/// # Errors
/// The file cannot be written.
pub fn write_json_lines<T: serde::Serialize>(file: &Path, items: &[T]) -> Result<()> {
    let created =
        std::fs::File::create(file).with_context(|| format!("make {}", file.display()))?;
    let mut out = std::io::BufWriter::new(created);
    for item in items {
        serde_json::to_writer(&mut out, item)?;
        out.write_all(b"\n")?;
    }
    out.flush()
        .with_context(|| format!("write {}", file.display()))
}
