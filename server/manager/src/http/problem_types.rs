//! Lists every problem type that an error response can have.

/// Space-separated problem types, by HTTP status. They are part of the stable API and must not be renamed.
const PROBLEM_TYPES: &[(u16, &str)] = &[
    (
        400,
        "bad-consistency bad-cursor bad-event-id bad-fleet-name bad-gossip-key bad-id bad-idempotency-key \
         bad-if-match bad-index bad-limits bad-log-level bad-max-uses bad-name bad-order bad-parent \
         bad-precondition bad-query bad-range bad-request bad-role bad-secret bad-step bad-time bad-timeout \
         bad-top bad-ttl bad-wait index-ahead malformed message-too-long no-such-fleet token-provisioned",
    ),
    (401, "bad-identity bad-token suspended unauthenticated"),
    (
        403,
        "cross-site forbidden https-required no-sign-in-rule outside-scope outside-team policy-enforced",
    ),
    (
        404,
        "no-such-api-key no-such-fleet no-such-gossip-key no-such-incident no-such-manager no-such-node \
         no-such-publication no-such-revocation no-such-rollout no-such-token not-found",
    ),
    (405, "method-not-allowed"),
    (
        409,
        "already-newest ambiguous-name api-key-exists catching-up clock-held clock-not-held drops-changes undeclared-loss failed-content feature-level fleet-in-use frozen \
         gossip-key-awaited gossip-key-in-use last-admin-token last-voter no-krakend no-newer-secret no-such-file no-successor \
         node-refuses node-silent not-judged-yet not-promotable not-restarted not-supported other-source quorum-at-risk refused rejected removed-manager rollout-state \
         secret-not-held silent-manager stale-commit stale-parent stale-resource still-referenced still-there team-state token-text-gone too-many unconfirmed-removal unproven-source wiped-manager",
    ),
    (410, "events-gone version-pruned"),
    (413, "document-too-large too-large"),
    (415, "unsupported-media-type"),
    (
        422,
        "bad-api-key bad-destination bad-installation bad-objective bad-policy bad-revocation bad-sign-in bad-silence bad-team bad-variable idempotency-key-reused invalid-configuration license-algorithm license-claims license-disputed \
         license-expired license-malformed license-not-yet-valid license-other-group license-signature malformed",
    ),
    (428, "precondition-required"),
    (
        429,
        "token-concurrency token-rate too-many-guesses too-many-streams too-many-waiting",
    ),
    (500, "compression damaged-version unexpected"),
    (
        503,
        "behind busy clock-off no-leader node-busy not-begun not-formed overloaded provider-unavailable quarantined read-only removed-manager stopping",
    ),
    (504, "indeterminate read-timeout"),
    (507, "backup-not-written"),
];

fn all() -> impl Iterator<Item = (&'static str, u16)> {
    let types = PROBLEM_TYPES.iter();
    types.flat_map(|(status, kinds)| kinds.split(' ').map(|kind| (kind, *status)))
}

/// Whether this problem type is listed for this status, and so appears in the OpenAPI document.
pub fn is_listed(kind: &str, status: u16) -> bool {
    all().any(|it| it == (kind, status))
}

/// Maps each problem type to its HTTP statuses.
#[cfg(test)]
pub fn by_name() -> std::collections::BTreeMap<&'static str, Vec<u16>> {
    let mut types = std::collections::BTreeMap::<_, Vec<u16>>::new();
    all().for_each(|(kind, status)| types.entry(kind).or_default().push(status));
    types
}
