//! Loads the node's identity at startup, repairs it if possible, and detects a copied data directory.

use krakend_domain::NodeId;
use uuid::Uuid;

use super::identity::{IDENTITY_BACKUP_FILE, IDENTITY_FILE, read_identity};
use super::{MachineFingerprint, NodeIdentity, NodeStore, StoreError};
use crate::disk;
use crate::lease::StoredLease;

impl NodeStore {
    /// Loads the node's identity. A damaged file is restored from its backup. Without a backup the node must enrol again, and
    /// requests its old id if that is still readable.
    ///
    /// On a different machine the directory gets a new store id, so that a leader can distinguish the two. Its lease is removed,
    /// because a lease is granted to one machine.
    pub fn load_identity(&self) -> Result<NodeIdentity, StoreError> {
        self.load_identity_on(MachineFingerprint::current())
    }

    fn load_identity_on(&self, machine: MachineFingerprint) -> Result<NodeIdentity, StoreError> {
        let mut identity = self.read_or_repair_identity()?;
        let recorded = identity.machine.clone().unwrap_or_default();
        if recorded.differs(&machine) && identity.enrolled.is_some() {
            identity.store_id = Uuid::new_v4();
            identity.copied = true;
            StoredLease::remove(self)?;
            tracing::warn!(
                "the data directory comes from another machine: its lease does not count here, and the leader decides \
                 whether this is the same node or a copy"
            );
        }
        let merged = machine.or(recorded);
        if identity.machine.as_ref() != Some(&merged) || identity.copied {
            identity.machine = Some(merged);
            self.set_identity(&identity)?;
        }
        Ok(identity)
    }

    fn read_or_repair_identity(&self) -> Result<NodeIdentity, StoreError> {
        let path = self.path(IDENTITY_FILE);
        let reason = match disk::read(&path)?.map(|bytes| read_identity(&bytes)) {
            Some(Ok(identity)) => return Ok(identity),
            Some(Err(error)) => error.to_string(),
            None => "it is missing".into(),
        };
        let copy = disk::read(&self.path(IDENTITY_BACKUP_FILE))?;
        let existed = path.exists() || copy.is_some();
        if let Some(Ok(identity)) = copy.map(|bytes| read_identity(&bytes)) {
            tracing::warn!("{}: {reason}; restoring it from its copy", path.display());
            self.quarantine(IDENTITY_FILE)?;
            self.set_identity(&identity)?;
            return Ok(identity);
        }
        if existed {
            *self.recovered_id.lock() = self.salvage_node_id();
            self.quarantine(IDENTITY_FILE)?;
            self.quarantine(IDENTITY_BACKUP_FILE)?;
            tracing::error!(
                "{}: {reason}, and so is its copy; the gateway keeps serving, and the node has to enrol again with a join token. The damaged files are kept as *.damaged",
                path.display()
            );
        }
        self.identity()
    }

    /// Returns the node id recovered from a damaged identity, which the next enrolment requests.
    pub fn recovered_node_id(&self) -> Option<NodeId> {
        *self.recovered_id.lock()
    }

    fn salvage_node_id(&self) -> Option<NodeId> {
        [IDENTITY_FILE, IDENTITY_BACKUP_FILE]
            .into_iter()
            .find_map(|name| {
                let bytes = disk::read(&self.path(name)).ok()??;
                let text = String::from_utf8_lossy(&bytes).into_owned();
                let after = text.split("\"node_id\"").nth(1)?;
                Some(NodeId(Uuid::parse_str(after.split('"').nth(1)?).ok()?))
            })
    }

    fn quarantine(&self, name: &str) -> Result<(), StoreError> {
        let path = self.path(name);
        match std::fs::rename(&path, self.path(&format!("{name}.damaged"))) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(disk::DiskError::at(&path)(error).into())
            }
            _ => Ok(()),
        }
    }

    /// Whether this directory came from another machine, and no leader has accepted it as the original node yet.
    pub fn is_copy(&self) -> bool {
        self.identity().is_ok_and(|identity| identity.copied)
    }

    /// Clears the `copied` flag once a leader has confirmed this node's identity.
    pub fn clear_copied_flag(&self) {
        let _guard = self.identity_lock.lock();
        let result = self.identity().and_then(|mut identity| {
            if !std::mem::take(&mut identity.copied) {
                return Ok(());
            }
            self.set_identity(&identity)
        });
        if let Err(error) = result {
            tracing::warn!("{error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{NodeEnrollment, REENROLL_ADVICE, test_enrollment};

    fn machine(name: &str) -> MachineFingerprint {
        MachineFingerprint::from_ids(Some(name), None)
    }

    fn enrolled_store(dir: &std::path::Path) -> (NodeStore, NodeIdentity, NodeEnrollment) {
        let store = NodeStore::open(dir).expect("opened");
        let mut identity = store.load_identity_on(machine("a")).expect("made");
        let enrollment = test_enrollment(7);
        identity.enrolled = Some(enrollment.clone());
        store.set_identity(&identity).expect("written");
        (store, identity, enrollment)
    }

    #[test]
    fn a_damaged_identity_comes_back_from_its_copy_whatever_byte_is_hit() {
        let dir = tempfile::tempdir().expect("a directory");
        let (store, identity, _) = enrolled_store(dir.path());
        let bytes = std::fs::read(store.path(IDENTITY_FILE)).expect("read");
        for index in (0..bytes.len()).step_by(7) {
            let mut corrupted = bytes.clone();
            corrupted[index] ^= 1;
            std::fs::write(store.path(IDENTITY_FILE), &corrupted).expect("written");
            let loaded = store.load_identity_on(machine("a")).expect("made good");
            assert_eq!(loaded.store_id, identity.store_id, "byte {index}");
            let id = |it: &NodeIdentity| it.enrolled.as_ref().map(|it| it.node_id);
            assert_eq!(id(&loaded), id(&identity), "byte {index}");
        }
        std::fs::write(store.path(IDENTITY_FILE), &bytes[..bytes.len() / 2]).expect("cut");
        assert!(
            store
                .load_identity_on(machine("a"))
                .expect("made good")
                .enrolled
                .is_some()
        );
        std::fs::remove_file(store.path(IDENTITY_FILE)).expect("removed");
        assert!(
            store
                .load_identity_on(machine("a"))
                .expect("made good")
                .enrolled
                .is_some()
        );
    }

    #[test]
    fn with_both_files_damaged_the_node_starts_and_asks_for_the_id_it_had() {
        let dir = tempfile::tempdir().expect("a directory");
        let (store, identity, enrollment) = enrolled_store(dir.path());
        for name in [IDENTITY_FILE, IDENTITY_BACKUP_FILE] {
            let bytes = std::fs::read(store.path(name)).expect("read");
            std::fs::write(store.path(name), &bytes[..bytes.len() - 9]).expect("cut");
        }
        let loaded = store.load_identity_on(machine("a")).expect("a fresh one");
        assert_ne!(loaded.store_id, identity.store_id);
        assert!(loaded.enrolled.is_none());
        assert_eq!(store.recovered_node_id(), Some(enrollment.node_id));
        assert!(store.path("node.json.damaged").exists());
    }

    #[test]
    fn following_the_advice_makes_the_node_enrol_under_another_id() {
        let in_use =
            krakend_domain::CommandError::NodeIdInUse(test_enrollment(7).node_id).to_string();
        for advice in [REENROLL_ADVICE, &in_use] {
            let dir = tempfile::tempdir().expect("a directory");
            let (store, before, _) = enrolled_store(dir.path());
            for file in advice.split('`').skip(1).step_by(2) {
                std::fs::remove_file(store.path(file)).expect(advice);
            }
            let loaded = store.load_identity_on(machine("a")).expect("a fresh one");
            assert!(loaded.enrolled.is_none(), "{advice}");
            assert_ne!(loaded.store_id, before.store_id);
            assert_eq!(store.recovered_node_id(), None, "it asks for no id");
        }
    }

    #[test]
    fn a_directory_on_another_machine_gets_a_store_id_of_its_own_and_loses_the_lease() {
        let dir = tempfile::tempdir().expect("a directory");
        let (store, identity, _) = enrolled_store(dir.path());
        std::fs::write(store.path("lease.json"), b"{}").expect("written");
        let same = store.load_identity_on(machine("a")).expect("read");
        assert_eq!(same.store_id, identity.store_id);
        assert!(store.path("lease.json").exists() && !store.is_copy());
        let copy = store.load_identity_on(machine("b")).expect("read");
        assert_ne!(copy.store_id, identity.store_id);
        assert!(copy.enrolled.is_some(), "a leader decides");
        assert!(!store.path("lease.json").exists() && store.is_copy());
        // The directory stays marked as a copy across restarts, until a leader confirms its identity.
        let reloaded = store.load_identity_on(machine("b")).expect("read");
        assert_eq!(reloaded.store_id, copy.store_id);
        assert!(store.is_copy());
        store.clear_copied_flag();
        assert!(!store.is_copy());
    }
}
