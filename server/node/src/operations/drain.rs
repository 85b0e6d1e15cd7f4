//! Persists whether an operator has drained this node.

use std::sync::Arc;

use krakend_proto::node::Drain;

use crate::disk::DiskMutex;
use crate::store::{DrainCommand, NodeStore, StoreError};

/// Holds the newest drain command, and persists it across restarts.
pub struct DrainSwitch {
    store: Arc<NodeStore>,
    newest: DiskMutex<DrainCommand>,
}

impl DrainSwitch {
    pub fn open(store: Arc<NodeStore>) -> Result<Self, StoreError> {
        let newest = DiskMutex::new(store.drain_command()?);
        Ok(Self { store, newest })
    }

    pub fn is_draining(&self) -> bool {
        self.newest.lock().draining
    }

    /// Applies a drain command, and returns the new state if it changed. Older commands are ignored, so that a deposed leader, or
    /// a group from before a restore, cannot undo a newer one. The command takes effect even if it cannot be persisted.
    pub fn apply(&self, command: &Drain) -> Result<Option<bool>, StoreError> {
        let command = DrainCommand {
            epoch: command.epoch,
            index: command.index,
            draining: command.draining,
        };
        let mut newest = self.newest.lock();
        let current_position = (newest.epoch, newest.index);
        if (command.epoch, command.index) < current_position || *newest == command {
            return Ok(None);
        }
        let changed = newest.draining != command.draining;
        *newest = command;
        self.store.set_drain_command(&command)?;
        Ok(changed.then_some(command.draining))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_command_is_ignored_and_the_newest_survives_a_restart() {
        let dir = tempfile::tempdir().expect("a directory");
        let command = |epoch, index, draining| Drain {
            epoch,
            index,
            draining,
        };
        {
            let store = Arc::new(NodeStore::open(dir.path()).expect("opened"));
            let switch = DrainSwitch::open(store).expect("read");
            assert!(!switch.is_draining());
            assert_eq!(switch.apply(&command(1, 0, false)).expect("stored"), None);
            assert_eq!(
                switch.apply(&command(1, 50, true)).expect("stored"),
                Some(true)
            );
            for older in [
                command(1, 49, false),
                command(0, 90, false),
                command(1, 50, true),
            ] {
                assert_eq!(switch.apply(&older).expect("stored"), None);
                assert!(switch.is_draining());
            }
        }
        let store = Arc::new(NodeStore::open(dir.path()).expect("opened"));
        let switch = DrainSwitch::open(store).expect("read");
        assert!(switch.is_draining(), "also after a restart");
        // A restored group has a newer epoch, which wins despite the lower index.
        assert_eq!(
            switch.apply(&command(2, 7, false)).expect("stored"),
            Some(false)
        );
        assert!(!switch.is_draining());
    }
}
