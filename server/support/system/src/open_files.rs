//! Reads and raises the process's limit on open files (`RLIMIT_NOFILE`).

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The limit to assume if the system sets none.
const FALLBACK_LIMIT: u64 = 1 << 20;

/// Raises the soft limit on open files to the hard limit. The low default is only meant for programs that still use `select`.
pub fn raise_open_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        ..limit
    };
    if limit.current != limit.maximum
        && let Err(error) = setrlimit(Resource::Nofile, raised)
    {
        tracing::warn!(
            "no more than {} files may be open: {error}",
            max_open_files()
        );
    }
}

/// How many files this process may open at a time.
pub fn max_open_files() -> usize {
    let current = getrlimit(Resource::Nofile)
        .current
        .unwrap_or(FALLBACK_LIMIT);
    usize::try_from(current).unwrap_or(usize::MAX)
}
