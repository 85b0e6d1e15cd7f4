//! Restricts the manager's data directory to its own user account.

use std::{io::ErrorKind, path::Path};

use krakend_system::private_files;

/// Patterns of the files and directories that the manager stores in its data directory.
const MANAGED_FILES: [&str; 20] = [
    "admin-token*",
    "backup-*",
    "backups",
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

/// Creates the directory if it is missing, and removes other users' access to the manager's files in it. Files that this process
/// creates afterwards are private too.
pub fn restrict_permissions(dir: &Path) {
    // Ignore the error: the code that needs the directory reports it later.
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
