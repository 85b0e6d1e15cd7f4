//! Checks that no node accepts a revoked key or token, once the managers no longer name it as pending.

use std::collections::{BTreeMap, BTreeSet};

use super::CheckResult;

const CHECK: &str = "revocations";

/// One request with a key or token, to which a node responded with 200 or 401.
#[derive(Clone, Debug, serde::Serialize)]
pub struct AccessProbe {
    pub node: usize,
    pub credential: String,
    pub sent_ns: u64,
    pub is_accepted: bool,
}

/// One response of `access-status` for the revision that revoked a credential.
#[derive(Clone, Debug, serde::Serialize)]
pub struct RevocationStatus {
    pub credential: String,
    pub received_ns: u64,
    /// The nodes that the response named.
    pub pending: BTreeSet<usize>,
}

/// A node that a response does not name must reject the credential, even one that had not joined yet.
pub fn check_revocations(probes: &[AccessProbe], statuses: &[RevocationStatus]) -> CheckResult {
    let mut by_credential: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for status in statuses {
        let earlier = by_credential.entry(&status.credential).or_default();
        earlier.push(status);
    }
    let is_confirmed = |probe: &&AccessProbe| {
        let mut statuses = by_credential.get(&*probe.credential).into_iter().flatten();
        statuses.any(|it| it.received_ns < probe.sent_ns && !it.pending.contains(&probe.node))
    };
    let (after, before): (Vec<_>, Vec<_>) = probes.iter().partition(is_confirmed);
    if let Some(probe) = after.iter().find(|it| it.is_accepted) {
        let text = format!(
            "node-{} accepted {} at {} ms, after it had confirmed its revocation",
            probe.node + 1,
            probe.credential,
            probe.sent_ns / 1_000_000
        );
        return CheckResult::fail(CHECK, text, Vec::new());
    }
    let accepted = before.iter().filter(|it| it.is_accepted).count();
    if accepted == 0 || after.is_empty() {
        let text = "no credential was both accepted and revoked, so nothing is shown";
        return CheckResult::fail(CHECK, text.to_owned(), Vec::new());
    }
    let text = format!(
        "{} revoked; {accepted} requests accepted before a confirmation, none of {} after it",
        by_credential.len(),
        after.len()
    );
    CheckResult::pass(CHECK, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_was_named_may_accept_a_revoked_key() {
        let statuses = [RevocationStatus {
            credential: "key-1".into(),
            received_ns: 10,
            pending: [1].into(),
        }];
        let passes = |probes: &[(usize, u64, bool)]| {
            let probe = |&(node, sent_ns, is_accepted): &_| AccessProbe {
                node,
                credential: "key-1".into(),
                sent_ns,
                is_accepted,
            };
            check_revocations(&Vec::from_iter(probes.iter().map(probe)), &statuses).ok
        };
        assert!(passes(&[(0, 9, true), (0, 11, false), (1, 11, true)]));
        assert!(!passes(&[(0, 9, true), (0, 11, false), (0, 12, true)]));
        assert!(!passes(&[(0, 9, false), (0, 11, false)]));
    }
}
