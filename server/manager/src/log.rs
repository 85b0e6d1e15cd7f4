//! Sets up the manager's logging. A line looks like `CM  2017/02/13 - 18:18:23.290 ▶ INFO message`.

pub use krakend_log::LogFormat;
use krakend_log::LoggerOptions;

const MANAGER: LoggerOptions = LoggerOptions {
    prefix: "CM ",
    name: "krakend-cluster-manager",
    directives: filter_directives,
    is_queued: false,
};

/// A plain level applies only to this project's crates, because libraries log their internals at `info`. The Raft library's logs
/// of failed membership changes are off, and the caller reports the error: a change is retried many times a second while
/// leadership is unconfirmed.
fn filter_directives(level: &str) -> String {
    format!(
        "warn,openraft=error,openraft::raft::api::management=off,raft_log=warn,krakend={level},krakend_cluster_manager={level},krakend_raft={level},krakend_storage={level},krakend_gossip={level}"
    )
}

/// Sends logs to standard error. `level` is a level or a list of `target=level`.
pub fn init(format: LogFormat, level: &str) {
    krakend_log::init(MANAGER, format, level);
}
