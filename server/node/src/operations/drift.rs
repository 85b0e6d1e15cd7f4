//! Detects drift: whether the gateway's configuration file differs from what this node wrote.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use krakend_proto::node::FileState;
use sha2::{Digest, Sha256};

use crate::applier::OrderApplier;
use crate::keyed_digest;
use crate::runtime::GatewayRuntime;
use crate::store::NodeStore;

/// Checks for drift, and caches the last result so that an unchanged file is not read again.
#[derive(Default)]
pub struct DriftDetector {
    last: Option<(PathBuf, [u8; 32], FileFingerprint, FileState)>,
}

/// A file's modification time and size, which change with its content.
type FileFingerprint = Option<(SystemTime, u64)>;

impl DriftDetector {
    /// Checks the KrakenD process's file or, for the embedded engine, the stored document that it starts from.
    pub fn check(
        &mut self,
        runtime: &dyn GatewayRuntime,
        applier: &OrderApplier,
        store: &NodeStore,
    ) -> FileState {
        let stored = || {
            let good = applier.applied()?;
            let path = store.path(&format!("versions/{}.json", good.digest));
            Some((path, good.body_sha256.0))
        };
        match runtime.rendered_file().or_else(stored) {
            Some((path, expected)) => self.compare(path, expected),
            None => FileState::default(),
        }
    }

    fn compare(&mut self, path: PathBuf, expected: [u8; 32]) -> FileState {
        let fingerprint = fingerprint(&path);
        if let Some((cached_path, digest, cached_fingerprint, state)) = &self.last
            && (cached_path, digest, cached_fingerprint) == (&path, &expected, &fingerprint)
        {
            return state.clone();
        }
        let state = compare(&path, expected);
        self.last = Some((path, expected, fingerprint, state.clone()));
        state
    }
}

fn fingerprint(path: &Path) -> FileFingerprint {
    let metadata = std::fs::metadata(path).ok()?;
    Some((metadata.modified().ok()?, metadata.len()))
}

fn compare(path: &Path, expected: [u8; 32]) -> FileState {
    let (actual, reason) = match std::fs::read(path) {
        Ok(bytes) => {
            let actual: [u8; 32] = Sha256::digest(&bytes).into();
            if actual == expected {
                return FileState::default();
            }
            let reason = "the gateway's file was changed by hand, or by another program";
            (keyed_digest::digest(&actual).to_vec(), reason.to_owned())
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            (Vec::new(), "the gateway's file was removed".to_owned())
        }
        Err(error) => (
            Vec::new(),
            format!("the gateway's file cannot be read ({error})"),
        ),
    };
    FileState {
        drifted: true,
        file: path.display().to_string(),
        expected: keyed_digest::digest(&expected).to_vec().into(),
        found: actual.into(),
        reason,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_a_removed_and_a_restored_file_are_told_apart() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("gateway-1.json");
        let expected: [u8; 32] = Sha256::digest(b"{}").into();
        let mut detector = DriftDetector::default();
        std::fs::write(&path, b"{}").expect("written");
        assert!(!detector.compare(path.clone(), expected).drifted);
        std::fs::write(&path, b"{ }").expect("written");
        let state = detector.compare(path.clone(), expected);
        assert!(
            state.drifted && state.reason.contains("by hand"),
            "{state:?}"
        );
        assert_eq!(state.found.len(), 32);
        std::fs::remove_file(&path).expect("removed");
        let state = detector.compare(path.clone(), expected);
        assert!(
            state.drifted && state.reason.contains("removed"),
            "{state:?}"
        );
        std::fs::write(&path, b"{}").expect("written");
        assert!(!detector.compare(path, expected).drifted);
    }
}
