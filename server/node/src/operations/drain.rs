use std::sync::Arc;

use krakend_proto::node::Drain;

use crate::disk::DiskMutex;
use crate::store::{DrainCommand, NodeStore, StoreError};

/// Whether this node shall take traffic: the newest word on it, also after a restart.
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

    /// What changed: a manager that leads no more, or a group that was restored since, may not undo a newer word. The
    /// word holds also where it cannot be stored.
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
        // A restored group begins with an epoch of its own.
        assert_eq!(
            switch.apply(&command(2, 7, false)).expect("stored"),
            Some(false)
        );
        assert!(!switch.is_draining());
    }
}
