//! The node's data directory, which holds its identity, the served version and its lease.

pub(crate) mod checksummed;
mod down_members;
mod identity;
mod load_identity;
mod machine;
mod orders;

use std::fs::{File, OpenOptions, TryLockError};
use std::path::{Path, PathBuf};

use krakend_system::private_files;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::disk::{self, DiskError, DiskMutex};

pub(crate) use identity::new_key_file;
#[cfg(test)]
pub(crate) use identity::tests::enrollment as test_enrollment;
pub use identity::{GossipKeys, IssuingGroupId, NodeEnrollment, NodeIdentity, REENROLL_ADVICE};
pub use machine::MachineFingerprint;
pub use orders::{DrainCommand, LastGoodVersion, OrderId};

/// The name patterns of the files and directories that the node creates in its data directory.
const OWNED_FILES: [&str; 23] = [
    "access-list*",
    "control.sock",
    "drain.json*",
    "enrolment-nonce*",
    "files",
    "gateway",
    "gossip-keys.json*",
    "last_good.json*",
    "leave",
    "lease.json*",
    "limiter.json*",
    "lock",
    "lost_members.json*",
    "members.json*",
    "node-*",
    "node.copy.json*",
    "node.json*",
    "node.key*",
    "revoked-tokens*",
    "running*",
    "seen.json*",
    "statistics",
    "versions",
];

/// An open data directory, locked against use by other processes.
pub struct NodeStore {
    directory: PathBuf,
    /// Held during a read-modify-write of the node's identity.
    identity_lock: DiskMutex<()>,
    /// The node id recovered from a damaged identity file.
    recovered_id: Mutex<Option<krakend_domain::NodeId>>,
    _lock: File,
}

/// The reason why the data directory, or a file in it, cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("the data directory cannot be used: {0}")]
    Disk(#[from] DiskError),
    #[error(
        "the data directory {0} is in use by another krakend-node: give each its own `data_dir`, or stop the other"
    )]
    Locked(String),
    #[error("{path} cannot be read: {reason}; restore it, or remove it to start without it")]
    Malformed { path: String, reason: String },
}

impl NodeStore {
    /// Creates the directory if it is missing, and locks it until the store is dropped.
    pub fn open(directory: &Path) -> Result<Self, StoreError> {
        disk::create_private_dir(directory)?;
        disk::create_private_dir(&directory.join("versions"))?;
        // A read-only disk must not keep the node from serving.
        if let Err(error) =
            disk::run_blocking(|| private_files::restrict_permissions(directory, &OWNED_FILES))
        {
            let directory = directory.display();
            tracing::warn!("other accounts may read what is in {directory}: {error}");
        }
        let path = directory.join("lock");
        // Create the lock file only if it is missing, so that a node can also start from a read-only disk.
        let lock = OpenOptions::new().write(true).open(&path);
        let lock = lock
            .or_else(|_| private_files::create_new(&path))
            .or_else(|_| File::open(&path))
            .map_err(DiskError::at(&path))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self {
                directory: directory.into(),
                identity_lock: DiskMutex::default(),
                recovered_id: Mutex::default(),
                _lock: lock,
            }),
            Err(TryLockError::WouldBlock) => {
                Err(StoreError::Locked(directory.display().to_string()))
            }
            Err(TryLockError::Error(error)) => Err(DiskError::at(&path)(error).into()),
        }
    }

    /// Path of a file in the directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    pub(crate) fn read_json<T: DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<Option<T>, StoreError> {
        let path = self.path(name);
        let Some(bytes) = disk::read(&path)? else {
            return Ok(None);
        };
        let value = serde_json::from_slice(&bytes).map_err(|error| StoreError::Malformed {
            path: path.display().to_string(),
            reason: error.to_string(),
        })?;
        Ok(Some(value))
    }

    pub(crate) fn write_json<T: Serialize>(&self, name: &str, value: &T) -> Result<(), StoreError> {
        let path = self.path(name);
        let bytes = serde_json::to_vec_pretty(value).map_err(|error| StoreError::Malformed {
            path: path.display().to_string(),
            reason: error.to_string(),
        })?;
        Ok(disk::write(&path, &bytes)?)
    }

    /// Returns the persisted addresses of gossip members, which are used to find the group when all seeds are down.
    pub fn members(&self) -> Vec<std::net::SocketAddr> {
        // The list only helps discovery, so an unreadable file must not prevent a start.
        self.read_json("members.json")
            .ok()
            .flatten()
            .unwrap_or_default()
    }

    pub fn set_members(&self, members: &[std::net::SocketAddr]) -> Result<(), StoreError> {
        self.write_json("members.json", &members)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This also covers a directory that an earlier release created with wider permissions.
    #[test]
    fn nobody_else_reads_a_data_directory() {
        use std::os::unix::fs::PermissionsExt;
        let mode = |path: &Path| {
            let metadata = std::fs::metadata(path).expect("it is there");
            metadata.permissions().mode() & 0o777
        };
        let dir = tempfile::tempdir().expect("a directory");
        let data = dir.path().join("data");
        drop(NodeStore::open(&data).expect("opened"));
        let version = data.join("versions/1.json");
        std::fs::write(&version, "{}").expect("written");
        for (path, open) in [(&data, 0o755), (&version, 0o644)] {
            let open = std::fs::Permissions::from_mode(open);
            std::fs::set_permissions(path, open).expect("set");
        }
        let store = NodeStore::open(&data).expect("opened");
        store.identity().expect("made");
        for path in [data.clone(), data.join("versions")] {
            assert_eq!(mode(&path), 0o700, "{}", path.display());
        }
        for path in [version, store.path("node.json"), store.path("lock")] {
            assert_eq!(mode(&path), 0o600, "{}", path.display());
        }
    }

    #[test]
    fn two_processes_cannot_share_a_data_directory() {
        let dir = tempfile::tempdir().expect("a directory");
        let first = NodeStore::open(dir.path()).expect("opened");
        let text = NodeStore::open(dir.path())
            .err()
            .map(|error| error.to_string());
        assert!(text.is_some_and(|text| text.contains("in use by another krakend-node")));
        drop(first);
        assert!(NodeStore::open(dir.path()).is_ok());
    }

    #[test]
    fn the_store_id_survives_a_restart_and_a_broken_file_is_named() {
        let dir = tempfile::tempdir().expect("a directory");
        let id = {
            let store = NodeStore::open(dir.path()).expect("opened");
            store.identity().expect("made").store_id
        };
        let store = NodeStore::open(dir.path()).expect("opened");
        assert_eq!(store.identity().expect("read").store_id, id);
        std::fs::write(store.path("node.json"), b"{\"store").expect("written");
        let text = store.identity().err().map(|error| error.to_string());
        assert!(text.is_some_and(|text| text.contains("node.json")));
    }
}
