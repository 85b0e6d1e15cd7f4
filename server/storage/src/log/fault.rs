//! Injects disk faults into the Raft log, for tests.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// Makes the log's fsyncs fail or hang, so that tests can check the consequences.
#[derive(Clone, Debug, Default)]
pub struct DiskFaultInjector {
    failing: Arc<AtomicBool>,
    stalled: Arc<AtomicBool>,
    hanging: Arc<AtomicBool>,
}

impl DiskFaultInjector {
    /// Makes all further fsyncs fail.
    pub fn fail(&self) {
        self.failing.store(true, Ordering::SeqCst);
    }

    /// Blocks all fsyncs while set to true.
    pub fn stall(&self, stalled: bool) {
        self.stalled.store(stalled, Ordering::SeqCst);
    }

    /// Blocks the log thread while set to true, to simulate a read that hangs.
    pub fn hang_reads(&self, hanging: bool) {
        self.hanging.store(hanging, Ordering::SeqCst);
    }

    pub(super) fn block_if_hanging(&self) {
        wait_while(&self.hanging);
    }

    pub(super) fn apply(&self, result: io::Result<()>) -> io::Result<()> {
        wait_while(&self.stalled);
        if self.failing.load(Ordering::SeqCst) {
            return Err(io::Error::other("fsync failed (injected)"));
        }
        result
    }
}

fn wait_while(flag: &AtomicBool) {
    while flag.load(Ordering::SeqCst) {
        std::thread::sleep(Duration::from_millis(5));
    }
}
