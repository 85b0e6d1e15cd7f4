//! Runs openraft's storage test suite against this crate's log storage and state machine.

use krakend_storage::{LogSettings, SnapshotFiles};
use openraft::{
    StorageError,
    testing::log::{StoreBuilder, Suite},
};
use tempfile::TempDir;

use super::{LogStorage, LogStore, SharedAppliedState, StateMachine, WriteBehind};
use crate::types::TypeConfig;

struct TestStoreBuilder;

impl StoreBuilder<TypeConfig, LogStorage, StateMachine, TempDir> for TestStoreBuilder {
    async fn build(&self) -> Result<(TempDir, LogStorage, StateMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let log = LogStore::open(&dir.path().join("log"), LogSettings::default()).unwrap();
        let files = SnapshotFiles::open(&dir.path().join("snapshots")).unwrap();
        let (store, current) = WriteBehind::load(&dir.path().join("state")).unwrap();
        let shared = SharedAppliedState::new(current);
        let write_behind = WriteBehind::start(store, shared.clone()).unwrap();
        let machine =
            StateMachine::new(shared, write_behind, files, std::sync::Arc::new(|_| Ok(())));
        Ok((dir, LogStorage::new(log, Default::default()), machine))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn our_stores_pass_the_suite() {
    Suite::test_all(TestStoreBuilder).await.unwrap();
}
