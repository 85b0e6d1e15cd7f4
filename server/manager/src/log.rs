//! This program's log lines: `CM  2017/02/13 - 18:18:23.290 ▶ INFO message`.

pub use krakend_log::LogFormat;
use krakend_log::LoggerOptions;

const MANAGER: LoggerOptions = LoggerOptions {
    prefix: "CM ",
    name: "krakend-cluster-manager",
    directives: filter_directives,
    is_queued: false,
};

/// Libraries speak of their inner life at `info`; a plain level means this program's own. Why a membership was not changed is for
/// whoever asked for it to say: it is tried many times a second while a leader is not sure that it leads.
fn filter_directives(level: &str) -> String {
    format!(
        "warn,openraft=error,openraft::raft::api::management=off,raft_log=warn,krakend={level},krakend_cluster_manager={level},krakend_raft={level},krakend_storage={level},krakend_gossip={level}"
    )
}

/// Sends logs to standard error. `level` is a level or a list of `target=level`.
pub fn init(format: LogFormat, level: &str) {
    krakend_log::init(MANAGER, format, level);
}
