use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Where the system sets no limit.
const FALLBACK_LIMIT: u64 = 1 << 20;

/// Lets this process open as many files as it ever may: what programs begin with is meant for those that still use `select`.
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
pub(super) fn max_open_files() -> usize {
    let current = getrlimit(Resource::Nofile)
        .current
        .unwrap_or(FALLBACK_LIMIT);
    usize::try_from(current).unwrap_or(usize::MAX)
}
