//! Opens what the programs of release 0.4.0 left when three managers were killed at once.
//!
//! In `fixtures/killed-14`, a canary was being verified, and a team's change awaited its review. The
//! backup was saved at the last entry of their logs. Never regenerate these files.

use std::{fs, path::Path};

use krakend_domain::{FleetName, RolloutPhase};
use krakend_raft::{StatisticsChoice, inspect_data_dir, read_backup};

use crate::formats::copy_dir;
use crate::offline::{differing_kinds, records};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_managers_files_and_its_log_alone_give_the_state_of_the_releases_backup() {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/killed-14");
    let backup = read_backup(&fixture.join("cluster.backup"), StatisticsChoice::Keep).unwrap();
    assert_eq!(backup.state.meta().feature_level, 14);
    let rollout = backup.state.current_rollout(&FleetName::default_fleet());
    assert_eq!(rollout.unwrap().phase, RolloutPhase::Verifying);
    let expected = records(&backup.state);

    for manager in ["manager-1", "manager-2", "manager-3"] {
        for is_replayed in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            copy_dir(&fixture.join(manager), dir.path());
            if is_replayed {
                fs::remove_dir_all(dir.path().join("state")).unwrap();
            }
            let report = inspect_data_dir(dir.path(), StatisticsChoice::Keep)
                .await
                .unwrap();
            assert_eq!(report.last_index, backup.meta.index);
            let found = records(&report.state);
            let mut differences = differing_kinds(&expected, &found);
            differences.extend(differing_kinds(&found, &expected));
            assert!(
                differences.is_empty(),
                "{manager}, replayed {is_replayed}: {differences:?}"
            );
        }
    }
}
