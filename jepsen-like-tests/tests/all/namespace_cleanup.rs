//! Tests that the network namespaces of a killed test run are removed when the next run starts.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use jepsen_like_tests::robustness::host::{LabSetupError, NetworkLab};
use jepsen_like_tests::wait;

use crate::common;

/// Finds the lab slot whose bridge alias names `pid` as its owner.
fn slot_of(pid: u32) -> Option<u8> {
    (0..=u8::MAX).find(|slot| {
        let alias = std::fs::read_to_string(format!("/sys/class/net/kj{slot}b/ifalias"));
        alias.is_ok_and(|alias| alias.contains(&format!("/{pid}/")))
    })
}

#[tokio::test]
async fn hosts_of_an_owner_that_was_killed_are_removed_at_the_next_start() {
    match NetworkLab::new(1) {
        Ok(lab) => drop(lab),
        Err(LabSetupError::NotPermitted(reason)) => {
            common::report_skipped(&format!("hosts in network namespaces: {reason}"));
            return;
        }
        Err(LabSetupError::Failed(error)) => panic!("{error:#}"),
    }
    let dir = tempfile::tempdir().expect("a directory");
    // With `/bin/sleep` as the binary the managers never become ready, so the run waits until it is killed.
    let mut owner = Command::new(env!("CARGO_BIN_EXE_jepsen"))
        .args(["--program", "/bin/sleep", "--dir"])
        .arg(dir.path().join("run"))
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("started");
    let pid = owner.id();
    let timeout = Duration::from_secs(60);
    let slot = wait::until("it has its last host", timeout, async || {
        let slot = slot_of(pid).filter(|slot| namespace_exists(*slot, 2));
        Ok(slot.map_or(
            wait::PollResult::Pending("not yet".into()),
            wait::PollResult::Ready,
        ))
    })
    .await;
    owner.kill().expect("killed");
    owner.wait().expect("ended");
    let slot = slot.expect("it made hosts");
    assert!(
        namespace_exists(slot, 2),
        "a killed owner cleans up nothing"
    );

    let Ok(lab) = NetworkLab::new(1) else {
        panic!("a second lab was not made");
    };
    assert_eq!(slot_of(pid), None);
    assert!(!namespace_exists(slot, 2) && !namespace_exists(slot, 1));
    drop(lab);
}

fn namespace_exists(slot: u8, host: usize) -> bool {
    Path::new(&format!("/run/netns/kj{slot}h{host}")).exists()
}
