//! Stores the last known members in a separate file, so that a manager can still find its peers after losing its log and state.

use std::{fs, path::Path, sync::Weak};

use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::GroupInner;
use crate::rt;

const FILE_NAME: &str = "known-managers.json";
const FORMAT: u32 = 1;
/// Limit on the list's length, larger than any real group.
const MAX_MANAGERS: usize = 64;

/// A manager's last known address. This is only a hint: the manager that responds there must still prove its id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KnownManager {
    pub id: Uuid,
    pub raft_address: String,
}

#[derive(Serialize, Deserialize)]
struct KnownManagersFile {
    format: u32,
    managers: Vec<KnownManager>,
}

/// Returns an empty list if the file is missing or unreadable, because it is only a hint.
pub(super) fn read(dir: &Path) -> Vec<KnownManager> {
    let content = fs::read(dir.join(FILE_NAME)).unwrap_or_default();
    match serde_json::from_slice::<KnownManagersFile>(&content) {
        Ok(file) if file.format == FORMAT => file.managers,
        _ => Vec::new(),
    }
}

/// Returns the configured peers followed by the known managers' addresses, excluding this manager.
pub(super) fn peer_addresses(
    peers: &[String],
    known: &[KnownManager],
    me: Uuid,
    own_address: &str,
) -> Vec<String> {
    let known = known.iter().filter(|it| it.id != me);
    let mut addresses: Vec<String> = Vec::new();
    for address in peers.iter().chain(known.map(|it| &it.raft_address)) {
        if address != own_address && !addresses.contains(address) && addresses.len() < MAX_MANAGERS
        {
            addresses.push(address.clone());
        }
    }
    addresses
}

/// Keeps the file in step with the membership for as long as the group is open.
pub(super) async fn run(inner: Weak<GroupInner>) {
    let Some(mut metrics) = inner.upgrade().map(|inner| inner.raft.server_metrics()) else {
        return;
    };
    let mut written = Vec::new();
    loop {
        let Some(inner) = inner.upgrade() else { return };
        let current: Vec<KnownManager> = {
            let metrics = metrics.borrow_watched();
            let nodes = metrics.membership_config.nodes();
            let known = nodes.map(|(id, member)| KnownManager {
                id: id.0,
                raft_address: member.node.raft_address.clone(),
            });
            known.take(MAX_MANAGERS).collect()
        };
        if !current.is_empty() && current != written {
            write(&inner, current.clone()).await;
            written = current;
        }
        drop(inner);
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

async fn write(inner: &GroupInner, managers: Vec<KnownManager>) {
    let path = inner.local.data_dir().join(FILE_NAME);
    let file = KnownManagersFile {
        format: FORMAT,
        managers,
    };
    let write = move || {
        let content = serde_json::to_vec_pretty(&file).unwrap_or_default();
        krakend_storage::write_atomic(&path, &content)
    };
    if let Ok(Err(error)) = rt::spawn_blocking(write).await {
        tracing::warn!(%error, "cannot save the list of known managers");
    }
}
