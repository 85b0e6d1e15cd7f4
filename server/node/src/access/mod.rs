//! Receives the fleet's API keys and revocations, passes them to the gateway at once, and saves them before they are confirmed.

mod file;
mod replica;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use krakend_domain::{AccessEntry, AccessSubject, Digest, MAX_ACCESS_BATCH};
use krakend_gateway::AccessStore;
use krakend_proto::node as wire;
use tokio::sync::{Notify, watch};
use uuid::Uuid;

use crate::clock;
use crate::disk::{self, DiskError, DiskMutex};
pub use replica::AccessUpdate;
use replica::{AccessCursor, AccessReplica};

const SAVE_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The file is rewritten once it has this many appended entries, and as many as the list has.
const MIN_ENTRIES_BEFORE_REWRITE: usize = 1_000;

/// The node's access list.
pub struct NodeAccess {
    store: Arc<AccessStore>,
    path: PathBuf,
    state: DiskMutex<AccessState>,
    changed: Notify,
    /// Notified whenever a manager shows that it can send the list.
    manager_contact: Notify,
    saved: watch::Sender<wire::AccessCursor>,
}

struct AccessState {
    replica: AccessReplica,
    unsaved: Vec<Digest>,
    /// The entries and frames that were appended to the file. `None` if it must be rewritten, as after a start or an error, when
    /// it may end with a part of a frame.
    appended: Option<usize>,
}

impl NodeAccess {
    /// Loads the saved list into `store`. Without a readable one, the gateway accepts no key of the group until a manager sends them.
    pub fn open(path: PathBuf, store: Arc<AccessStore>) -> Self {
        let loaded = match disk::read(&path) {
            Ok(bytes) => bytes
                .map(|it| disk::run_blocking(|| file::decode(&it)))
                .unwrap_or_default(),
            Err(error) => {
                tracing::error!("cannot read the API keys and revocations: {error}");
                file::LoadedReplica::default()
            }
        };
        if loaded.is_damaged {
            let path = path.display();
            tracing::error!(
                "{path} is damaged: the fleet's API keys are rejected, and revoked tokens may be accepted, until a manager sends the list again"
            );
        }
        let replica = loaded.replica;
        replica.entries.values().for_each(|it| enforce(&store, it));
        Self {
            store,
            path,
            changed: Notify::new(),
            manager_contact: Notify::new(),
            saved: watch::Sender::new(cursor_to_wire(&replica.cursor)),
            state: DiskMutex::new(AccessState {
                replica,
                unsaved: Vec::new(),
                appended: None,
            }),
        }
    }

    /// The state that the gateway enforces.
    pub fn cursor(&self) -> wire::AccessCursor {
        cursor_to_wire(&self.state.lock().replica.cursor)
    }

    /// Whether the gateway has a whole list, from the file or from a manager.
    pub fn has_list(&self) -> bool {
        !self.state.lock().replica.cursor.fleet.is_empty()
    }

    pub fn record_manager_contact(&self) {
        self.manager_contact.notify_one();
    }

    /// Returns true once there is a list, and false once no manager has been in contact for `timeout`.
    pub async fn wait_for_list(&self, timeout: Duration) -> bool {
        while !self.has_list() {
            let contact = self.manager_contact.notified();
            if tokio::time::timeout(timeout, contact).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Subscribes to the state that is on disk.
    pub fn saved(&self) -> watch::Receiver<wire::AccessCursor> {
        self.saved.subscribe()
    }

    /// Withholds the confirmation of the loaded list until it has been written again.
    pub fn mark_unsaved(&self) {
        self.saved.send_replace(wire::AccessCursor::default());
    }

    pub fn forbids_community_edition(&self) -> bool {
        self.state.lock().replica.forbids_community_edition
    }

    /// `lease_group` is the group that has issued the node's lease.
    pub fn apply(&self, update: AccessUpdate, lease_group: Option<Uuid>) {
        let mut guard = self.state.lock();
        let state = &mut *guard;
        if !state.replica.accepts(&update, lease_group) {
            tracing::warn!("ignoring API keys and revocations that are older than this node's");
            return;
        }
        state.appended.take_if(|_| update.is_full);
        let changes = state.replica.apply(update, clock::wall_ms());
        changes
            .removed
            .iter()
            .for_each(|it| withdraw(&self.store, it));
        let stored = changes
            .stored
            .iter()
            .filter_map(|it| state.replica.entries.get(it));
        stored.for_each(|it| enforce(&self.store, it));
        self.store.notify_streams();
        state.unsaved.extend(changes.stored);
        self.changed.notify_one();
        self.record_manager_contact();
    }

    /// Some of the restrictions that a restore has lost, for the group to adopt.
    pub fn retained(&self) -> Vec<wire::AccessEntry> {
        let (state, now) = (self.state.lock(), clock::wall_ms());
        let retained = state
            .replica
            .retained
            .iter()
            .filter_map(|it| state.replica.entries.get(it));
        let relevant = retained.filter(|it| it.key_name().is_some() || it.is_active(now));
        relevant.take(MAX_ACCESS_BATCH).map(Into::into).collect()
    }

    /// Saves each change, for as long as the node runs.
    pub async fn run_writer(&self) {
        loop {
            self.changed.notified().await;
            let mut has_logged = false;
            while let Err(error) = disk::run_blocking(|| self.save()) {
                self.state.lock().appended = None;
                if !std::mem::replace(&mut has_logged, true) {
                    tracing::error!(
                        "cannot save the API keys and revocations, so a restart would lose their last changes; retrying: {error}"
                    );
                }
                tokio::time::sleep(SAVE_RETRY_INTERVAL).await;
            }
        }
    }

    /// Holds no lock while it writes, so that a hanging disk delays no revocation.
    fn save(&self) -> Result<(), DiskError> {
        let mut state = self.state.lock();
        let unsaved = std::mem::take(&mut state.unsaved);
        let limit = state.replica.entries.len().max(MIN_ENTRIES_BEFORE_REWRITE);
        let appended = state
            .appended
            .map(|it| it + 1 + unsaved.len())
            .filter(|it| *it <= limit);
        let bytes = match appended {
            Some(_) => file::encode_frame(&state.replica, unsaved.iter()),
            None => {
                state
                    .replica
                    .prune()
                    .iter()
                    .for_each(|it| withdraw(&self.store, it));
                file::encode_file(&state.replica)
            }
        };
        state.appended = Some(appended.unwrap_or(0));
        let cursor = cursor_to_wire(&state.replica.cursor);
        drop(state);
        match appended {
            #[cfg(feature = "planted-bugs")]
            Some(_) if crate::planted::skips_saving_access() => {}
            Some(_) => file::append(&self.path, &bytes)?,
            None => disk::write(&self.path, &bytes)?,
        }
        self.saved.send_replace(cursor);
        Ok(())
    }
}

impl AccessUpdate {
    /// Adds one message of an update, and returns the whole update after its last one.
    pub fn add(&mut self, changes: wire::AccessChanges) -> Option<Self> {
        let entries = changes.entries.into_iter();
        self.entries
            .extend(entries.filter_map(wire::AccessEntry::into_entry));
        let cursor = changes.cursor?;
        Some(Self {
            cursor: AccessCursor {
                group_id: Uuid::from_slice(&cursor.group_id).unwrap_or_default(),
                epoch: cursor.epoch,
                fleet: cursor.fleet,
                revision: cursor.revision,
                changed_ms: cursor.changed_ms,
            },
            is_full: changes.is_full,
            is_reverted: changes.is_reverted,
            forbids_community_edition: changes.forbids_community_edition,
            entries: std::mem::take(&mut self.entries),
        })
    }
}

fn cursor_to_wire(cursor: &AccessCursor) -> wire::AccessCursor {
    wire::AccessCursor {
        group_id: cursor.group_id.as_bytes().to_vec().into(),
        epoch: cursor.epoch,
        fleet: cursor.fleet.clone(),
        revision: cursor.revision,
        changed_ms: cursor.changed_ms,
    }
}

/// A revoked key stays in the store, so that a copy of it in the configuration is rejected too.
fn enforce(store: &AccessStore, entry: &AccessEntry) {
    let end_ms = entry
        .cancelled_ms
        .is_none()
        .then(|| entry.expires_ms.unwrap_or(u64::MAX));
    match &entry.subject {
        AccessSubject::ApiKey { name, roles } => {
            store.set_key(entry.digest.0, name, roles, end_ms.unwrap_or(0))
        }
        AccessSubject::Revocation { claim, value } => store.set_revocation(claim, value, end_ms),
    }
}

fn withdraw(store: &AccessStore, entry: &AccessEntry) {
    match &entry.subject {
        AccessSubject::ApiKey { .. } => store.remove_key(&entry.digest.0),
        AccessSubject::Revocation { claim, value } => store.set_revocation(claim, value, None),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::path::Path;

    use super::replica::tests::update;
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(50);

    pub(crate) fn save_empty_list(path: &Path) {
        let access = NodeAccess::open(path.into(), Arc::default());
        access.apply(update(1, 1, true, Vec::new()), None);
        access.save().expect("saved");
    }

    #[tokio::test]
    async fn a_lost_list_is_awaited_for_as_long_as_a_manager_is_in_contact() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("access-list");
        std::fs::write(&path, "damaged").expect("written");
        let access = NodeAccess::open(path, Arc::default());
        assert!(!access.wait_for_list(TIMEOUT).await);
        let slow_manager = async {
            // Each contact is recorded before the waiter is polled again, however slow the machine is.
            let started = std::time::Instant::now();
            while started.elapsed() < TIMEOUT * 3 {
                access.record_manager_contact();
                tokio::task::yield_now().await;
            }
            access.apply(update(1, 1, true, Vec::new()), None);
        };
        let ((), has_list) = tokio::join!(biased; slow_manager, access.wait_for_list(TIMEOUT));
        assert!(has_list);
    }
}
