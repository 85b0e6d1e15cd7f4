//! The manager's data directory: what lies in it is for its account alone.

use std::{io::ErrorKind, path::Path};

use krakend_proto::private_files;

/// What this program keeps there.
const MANAGED_FILES: [&str; 19] = [
    "admin-token*",
    "backup-*",
    "damaged-*",
    "diverged.txt*",
    "gossip-members*",
    "group-secret*",
    "https-*",
    "identity.json*",
    "join-nonce",
    "join-peers",
    "known-managers.json*",
    "lock",
    "log",
    "rebuilt.txt*",
    "replaced-*",
    "replacement*",
    "reserve",
    "snapshots",
    "state",
];

/// Makes it where it is missing, and closes what others may open in it. Everything that this process makes from now on is
/// closed as well.
pub fn restrict_permissions(dir: &Path) {
    // Whoever needs it says why it cannot be made.
    let _ = private_files::create_dir(dir);
    private_files::set_umask();
    match private_files::restrict_permissions(dir, &MANAGED_FILES) {
        Err(error) if error.kind() != ErrorKind::NotFound => tracing::warn!(
            "other accounts may read what is in {}: {error}",
            dir.display()
        ),
        _ => {}
    }
}
