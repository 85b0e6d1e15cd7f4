//! API types for the usage of API keys. Days are UTC days, written as `2027-01-05`.

use serde::{Deserialize, Serialize};

/// The header with the time from which an export has rows.
pub const USAGE_SINCE_HEADER: &str = "x-usage-since";
/// The header with the time of a restore in an export's period or after it.
pub const USAGE_RESTORE_HEADER: &str = "x-usage-restored-at";

/// One sentence on the requests that a restore has lost.
#[must_use]
pub fn describe_usage_gap(restored_at: &str) -> String {
    format!("The requests between a backup and its restore at {restored_at} are missing.")
}

/// The requests with a valid key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct UsageCounts {
    pub requests: u64,
    /// The requests that got a status of 400 or above.
    pub errors: u64,
    /// The errors that are the gateway's rejections, as for a missing role or a rate limit.
    pub rejections: u64,
}

/// Response of `GET /v1/fleets/{fleet}/api-keys/{name}/usage`. It covers all keys that have had the name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ApiKeyUsage {
    pub name: String,
    pub totals: UsageCounts,
    /// The start of `days`, which is later than the period's if the history is shorter.
    pub since: String,
    /// Oldest first, including those without requests.
    pub days: Vec<DailyUsage>,
    /// The start of `endpoints`, which have a shorter history than `days`.
    pub endpoints_since: String,
    /// The busiest 1,000.
    pub endpoints: Vec<KeyEndpointUsage>,
    /// The requests since `endpoints_since` that are in none of `endpoints`. If there are any, those are a lower bound.
    pub unlisted_requests: u64,
    /// The last restore after `since`. The requests between its backup and this time are missing.
    pub restored_at: Option<String>,
}

/// A key's requests on one day.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DailyUsage {
    pub day: String,
    pub counts: UsageCounts,
}

/// A key's requests to one endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KeyEndpointUsage {
    pub method: String,
    pub endpoint: String,
    pub counts: UsageCounts,
    pub last_day: String,
}

/// The API keys that have called an endpoint in the last 30 days.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EndpointCallers {
    /// Later than 30 days ago if the history is shorter.
    pub since: String,
    /// The busiest ones.
    pub keys: Vec<EndpointCaller>,
    /// The number of named keys, including those beyond `keys`.
    pub key_count: u64,
    /// The requests with keys from the configuration, or with keys beyond the limit of names.
    pub unnamed_requests: u64,
    /// False if some requests were counted without their key or their endpoint.
    pub is_complete: bool,
    /// The last restore after `since`. The requests between its backup and this time are missing.
    pub restored_at: Option<String>,
}

/// One key's requests to an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EndpointCaller {
    pub name: String,
    pub counts: UsageCounts,
    pub last_day: String,
}

impl ApiKeyUsage {
    /// One sentence for each reason that the usage is incomplete.
    #[must_use]
    pub fn approximations(&self) -> Vec<String> {
        let mut reasons = Vec::from_iter(self.restored_at.as_deref().map(describe_usage_gap));
        if self.unlisted_requests > 0 {
            reasons.push(format!(
                "The endpoints of {} more requests are unknown: a limit of the service rejected them, a node of release 0.3 served them, or they were beyond the limit of names.",
                self.unlisted_requests
            ));
        }
        reasons
    }
}

impl EndpointCallers {
    /// One sentence for each reason that the list is incomplete.
    #[must_use]
    pub fn approximations(&self) -> Vec<String> {
        let mut reasons = Vec::from_iter(self.restored_at.as_deref().map(describe_usage_gap));
        match self.unnamed_requests {
            _ if self.is_complete => {}
            0 => reasons.push("Keys may be missing: some nodes did not report endpoints, as before release 0.4.".into()),
            requests => reasons.push(format!(
                "Keys are missing: those of {requests} more requests are in the configuration, or beyond the limit of names."
            )),
        }
        reasons
    }

    /// Names up to `limit` keys, as in `called by acme, globex and 3 more keys`. `None` if no key is known to call it.
    #[must_use]
    pub fn describe(&self, limit: usize) -> Option<String> {
        let listed = Vec::from_iter(self.keys.iter().take(limit).map(|key| key.name.as_str()));
        if listed.is_empty() && self.unnamed_requests == 0 {
            return None;
        }
        if listed.is_empty() {
            return Some("called with API keys that are not named".into());
        }
        let more = self.key_count.saturating_sub(listed.len() as u64);
        let others = match (more, self.is_complete) {
            (0, true) => String::new(),
            (0, false) => " and possibly other keys".into(),
            (_, true) => format!(" and {more} more"),
            (_, false) => format!(" and at least {more} more"),
        };
        Some(format!("called by {}{others}", listed.join(", ")))
    }
}

impl crate::ConfigurationDiff {
    /// One sentence for each reason that the callers of its removed endpoints are incomplete.
    #[must_use]
    pub fn caller_approximations(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        for change in &self.changes {
            let Some(callers) = &change.callers else {
                continue;
            };
            if callers.unnamed_requests == 0 {
                reasons.extend(callers.approximations());
            } else {
                // `describe` reports the requests without a name, whose number differs for each endpoint.
                reasons.extend(callers.restored_at.as_deref().map(describe_usage_gap));
            }
        }
        reasons.sort_unstable();
        reasons.dedup();
        reasons
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_diff_names_the_gap_of_a_restore_once_whether_or_not_callers_are_named() {
        let restored_at = "2027-01-05T10:00:00Z";
        for unnamed_requests in [0, 3] {
            let callers = EndpointCallers {
                is_complete: unnamed_requests == 0,
                unnamed_requests,
                restored_at: Some(restored_at.into()),
                ..EndpointCallers::default()
            };
            let change =
                json!({"kind": "removed", "subject": "", "details": [], "callers": callers});
            let diff = json!({
                "fleet": "shop", "from": 1, "to": 2, "unified": "", "changes": [change, change],
                "endpoints_added": 0, "endpoints_changed": 0, "endpoints_removed": 2,
            });
            let diff: crate::ConfigurationDiff = serde_json::from_value(diff).expect("a diff");
            assert_eq!(
                diff.caller_approximations(),
                [describe_usage_gap(restored_at)]
            );
        }
    }
}
