//! Tests of the handshake between managers.

use super::*;
use krakend_domain::{Command, FEATURE_LEVEL, LogEntry};

#[test]
fn an_incompatible_caller_is_rejected_before_anything_else_is_read() {
    let dir = tempfile::tempdir().expect("a directory");
    let identity = ManagerIdentity::load_or_create(dir.path()).expect("an identity");
    let shared = SharedAppliedState::new(crate::store::AppliedState::default());
    let node = ManagerNode::default();
    let local = LocalManager::new(
        dir.path().into(),
        node,
        identity,
        shared.clone(),
        Arc::new(|| 1),
    );
    let ours = local.handshake(None);
    local
        .verify_non_member(Some(&ours))
        .expect("the same program");
    let rejection = |change: &dyn Fn(&mut Handshake)| {
        let mut theirs = ours.clone();
        change(&mut theirs);
        let rejection = local.verify_non_member(Some(&theirs));
        rejection.expect_err("it does not fit").message().to_owned()
    };
    let text = rejection(&|it| it.release = "0.9.0".into());
    assert!(
        text.contains("0.9.0") && text.contains("one minor version"),
        "{text}"
    );
    let text = rejection(&|it| it.protocol += 1);
    assert!(text.contains("protocol"), "{text}");
    let raise = Command::RaiseFeatureLevel {
        level: FEATURE_LEVEL + 1,
        by: "admin".into(),
    };
    let begin = Command::Bootstrap {
        group_id: Uuid::nil(),
        first_token: krakend_domain::TokenRecord {
            id: Uuid::nil(),
            name: String::new(),
            role: krakend_domain::TokenRole::Admin,
            sha256: krakend_domain::Digest([0; 32]),
            created_by: String::new(),
            expires_ms: None,
        },
    };
    for (index, command) in [(1, begin), (2, raise)] {
        let entry = LogEntry {
            time_ms: 1,
            command,
        };
        shared
            .write()
            .state
            .apply(index, &entry)
            .result
            .expect("applied");
    }
    let text = rejection(&|_| {});
    let level = format!("feature level {}", FEATURE_LEVEL + 1);
    assert!(text.contains(&level), "{text}");
}
