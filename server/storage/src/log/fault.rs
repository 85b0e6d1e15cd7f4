use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

/// Makes fsyncs fail or hang, in tests of what follows from that.
#[derive(Clone, Debug, Default)]
pub struct DiskFaultInjector {
    failing: Arc<AtomicBool>,
    stalled: Arc<AtomicBool>,
    hanging: Arc<AtomicBool>,
}

impl DiskFaultInjector {
    /// From now on no fsync succeeds.
    pub fn fail(&self) {
        self.failing.store(true, Ordering::SeqCst);
    }

    /// No fsync returns while this is set.
    pub fn stall(&self, stalled: bool) {
        self.stalled.store(stalled, Ordering::SeqCst);
    }

    /// The log thread gets on with nothing while this is set, as when a read does not return.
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
