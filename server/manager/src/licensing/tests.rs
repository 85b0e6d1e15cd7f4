//! Tests how a manager verifies the installed licence.

use krakend_domain::LicenseClaims;
use krakend_test_tools::wait_until;

use super::*;
use crate::{
    http::tests::TestManager,
    license::{IssuerKey, SignedLicense},
};

/// A licence signed with this group's own secret.
fn self_issued_license(licensing: &LicenseService) -> LicenseRecord {
    let claims = LicenseClaims {
        subscriber: "Acme".into(),
        level: "business".into(),
        max_nodes: 12,
        features: Vec::new(),
        not_before_ms: 0,
        expires_ms: 4_000_000_000_000,
        grace_days: None,
    };
    let license = SignedLicense {
        claims,
        groups: Vec::new(),
    };
    let ring = licensing.trust.ring();
    let it = ring.all().next().expect("a secret");
    let token = license.issue(&IssuerKey::from_group_secret(&it.secret));
    LicenseRecord {
        token: token.expect("issued"),
        claims: license.claims,
        installed_by: "admin".into(),
        installed_ms: 0,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_valid_license_is_verified_and_reported_again_after_a_day() {
    let manager = TestManager::start().await;
    let licensing = &manager.api.licensing;
    wait_until("this manager's name in the state", || {
        licensing
            .group
            .stale()
            .state
            .manager(own_id(licensing))
            .is_some()
    })
    .await;
    let install = Command::InstallLicense(self_issued_license(licensing));
    propose(&licensing.group, install).await.expect("installed");
    let mut monitor = LicenseMonitor::default();
    monitor.poll(licensing, &licensing.group.stale()).await;

    let state = licensing.group.stale().state;
    let mut result = licensing.verifier.result().expect("it was verified");
    assert_eq!(result.problem, None);
    assert_eq!(signed_with(licensing, &state).as_deref(), Some("HS256"));
    let reported_ms = state.license_tracking().checks[&own_id(licensing)].at_ms;
    for (passed_ms, is_due) in [(DAY_MS - 1, false), (DAY_MS, true)] {
        result.at_ms = reported_ms + passed_ms;
        assert_eq!(
            needs_report(licensing, &state, &result),
            is_due,
            "{passed_ms} ms"
        );
    }

    let record = state.license().expect("installed");
    for (passed, is_due) in [
        (RECHECK_INTERVAL - RETRY_INTERVAL, false),
        (RECHECK_INTERVAL, true),
    ] {
        result.at_ms = 0;
        *licensing.verifier.result.lock() = Some(result.clone());
        let (_, at) = monitor.checked.as_mut().expect("checked");
        *at = Instant::now().checked_sub(passed).expect("a time");
        monitor.check(licensing, &state, record);
        let at_ms = licensing.verifier.result().map(|it| it.at_ms);
        assert_eq!(at_ms > Some(0), is_due, "{passed:?}");
    }
    manager.stop().await;
}

#[test]
fn a_changed_key_file_is_noticed_without_reading_it_at_each_poll() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("verify.key");
    let write = |key: &str| std::fs::write(&path, format!("hs256:{}", key.repeat(32)));
    write("01").expect("written");
    let verifier = LicenseVerifier::open(Some(path.clone())).expect("a key");
    let (mut file, start) = (KeyFileWatch::default(), Instant::now());
    let first = file.digest(&verifier, start);
    assert!(first.is_some());
    write("02").expect("written");
    assert_eq!(file.digest(&verifier, start + POLL_INTERVAL), first);
    let second = file.digest(&verifier, start + RETRY_INTERVAL);
    assert!(second.is_some() && second != first);
}
