//! The other managers as they were last known, in a file of its own: whom to ask when log and state are gone.

use std::{fs, path::Path, sync::Weak};

use openraft::async_runtime::WatchReceiver;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::GroupInner;
use crate::rt;

const FILE_NAME: &str = "known-managers.json";
const FORMAT: u32 = 1;
/// More members than any group has.
const MAX_MANAGERS: usize = 64;

/// A hint: who answers at an address proves its id.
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

/// Nothing where there is no such file, or none that can be read: it is only a hint.
pub(super) fn read(dir: &Path) -> Vec<KnownManager> {
    let content = fs::read(dir.join(FILE_NAME)).unwrap_or_default();
    match serde_json::from_slice::<KnownManagersFile>(&content) {
        Ok(file) if file.format == FORMAT => file.managers,
        _ => Vec::new(),
    }
}

/// Addresses of everybody but `me` and `own`: the configured peers first, then those that were known.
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
