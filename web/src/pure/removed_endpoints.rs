//! Reports the recent traffic of the endpoints that a new configuration removes.

use krakend_api::{ChangeKind, ConfigurationChange, ConfigurationDiff, Statistics};

use super::format;
use super::sort::SortExt;

/// The maximum number of endpoints that the warning names. The others are only counted.
const MAX_LISTED_ENDPOINTS: usize = 5;

/// Returns the number of requests to a removed endpoint. Returns `None` for other changes, or if its requests may be aggregated
/// with those of other endpoints.
#[must_use]
pub fn request_count(change: &ConfigurationChange, statistics: &Statistics) -> Option<u64> {
    let endpoint = change.endpoint.as_ref()?;
    if change.kind != ChangeKind::Removed {
        return None;
    }
    let totals = statistics
        .endpoints
        .iter()
        .find(|it| it.endpoint == *endpoint && Some(&it.method) == change.method.as_ref());
    match totals {
        None if statistics.detail.other => None,
        totals => Some(totals.map_or(0, |it| it.totals.requests)),
    }
}

/// Builds the warning for the publish confirmation: the number of removed endpoints, and the busiest ones with their requests in
/// the last day, if known. Returns `None` if no endpoint is removed.
#[must_use]
pub fn warning(
    diff: &ConfigurationDiff,
    statistics: Option<&Statistics>,
) -> Option<(String, String)> {
    let removed = diff.changes.iter().filter_map(|change| {
        let endpoint = change.endpoint.as_ref()?;
        let method = change.method.as_deref().unwrap_or_default();
        let name = format!("{method} {endpoint}").trim().to_owned();
        let requests = statistics.and_then(|statistics| request_count(change, statistics));
        (change.kind == ChangeKind::Removed).then_some((requests, name))
    });
    let mut removed: Vec<_> = removed.collect();
    removed.order_by(|a, b| b.0.cmp(&a.0).then_with(|| a.1.cmp(&b.1)));
    let listed = removed
        .iter()
        .take(MAX_LISTED_ENDPOINTS)
        .map(|(requests, name)| match requests {
            Some(n) => format!("{name} ({})", format::count(*n, "request")),
            None => name.clone(),
        });
    let mut text = listed.collect::<Vec<_>>().join(", ");
    if removed.len() > MAX_LISTED_ENDPOINTS {
        text += &format!(" and {} more", removed.len() - MAX_LISTED_ENDPOINTS);
    }
    let is_known = removed.iter().any(|(requests, _)| requests.is_some());
    let since = if is_known { " in the last 24 h" } else { "" };
    let count = format::count(removed.len() as u64, "endpoint");
    (!removed.is_empty()).then(|| (format!("Removes {count}:"), format!("{text}{since}.")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use krakend_api::{EndpointTotals, Latency, Totals};

    #[test]
    fn the_warning_names_the_busiest_removed_endpoints() {
        let removed = |endpoint: &str| ConfigurationChange {
            kind: ChangeKind::Removed,
            subject: String::new(),
            method: Some("GET".to_owned()),
            endpoint: Some(endpoint.to_owned()),
            details: Vec::new(),
            protection: None,
            callers: None,
        };
        let mut diff = ConfigurationDiff {
            files: Vec::new(),
            declarable: Vec::new(),
            consequences: Vec::new(),
            lost_protections: Vec::new(),
            changed_protections: Vec::new(),
            to_fleet: None,
            warnings: Vec::new(),
            certificate_warnings: Vec::new(),
            fleet: "default".to_owned(),
            from: 1,
            to: 2,
            endpoints_added: 0,
            endpoints_changed: 0,
            endpoints_removed: 2,
            changes: vec![removed("/old"), removed("/orders")],
            unified: String::new(),
        };
        let mut statistics = Statistics::default();
        statistics.endpoints.push(EndpointTotals {
            endpoint: "/orders".to_owned(),
            method: "GET".to_owned(),
            totals: Totals {
                requests: 1_234,
                ..Totals::default()
            },
            latency: Latency::default(),
        });
        let (bold, rest) = warning(&diff, Some(&statistics)).expect("two go");
        assert_eq!(bold, "Removes 2 endpoints:");
        assert_eq!(
            rest,
            "GET /orders (1,234 requests), GET /old (no requests) in the last 24 h."
        );
        let unknown = warning(&diff, None).expect("two go");
        assert_eq!(unknown.1, "GET /old, GET /orders.");
        diff.changes.clear();
        assert_eq!(warning(&diff, None), None);
    }

    #[test]
    fn a_removed_endpoint_tells_what_it_served_where_that_is_known() {
        let mut change = ConfigurationChange {
            kind: ChangeKind::Removed,
            subject: "endpoint GET /stock".to_owned(),
            method: Some("GET".to_owned()),
            endpoint: Some("/stock".to_owned()),
            details: Vec::new(),
            protection: None,
            callers: None,
        };
        let served = |method: &str, requests| EndpointTotals {
            endpoint: "/stock".to_owned(),
            method: method.to_owned(),
            totals: Totals {
                requests,
                ..Totals::default()
            },
            latency: Latency::default(),
        };
        let mut statistics = Statistics::default();
        assert_eq!(request_count(&change, &statistics), Some(0));
        statistics.detail.other = true;
        assert_eq!(
            request_count(&change, &statistics),
            None,
            "it may be among the rest"
        );
        statistics.endpoints = vec![served("POST", 9), served("GET", 7)];
        assert_eq!(request_count(&change, &statistics), Some(7));
        change.kind = ChangeKind::Changed;
        assert_eq!(request_count(&change, &statistics), None);
    }
}
