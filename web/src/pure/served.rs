//! What an endpoint still serves that a configuration removes.

use krakend_api::{ChangeKind, ConfigurationChange, ConfigurationDiff, Statistics};

use super::format;
use super::order::Ordered;

/// Endpoints that a question names; the rest is counted.
const NAMED: usize = 5;

/// Requests to a removed endpoint; nothing for other changes, and where its own are not told apart from others'.
#[must_use]
pub fn requests(change: &ConfigurationChange, told: &Statistics) -> Option<u64> {
    let endpoint = change.endpoint.as_ref()?;
    if change.kind != ChangeKind::Removed {
        return None;
    }
    let own = told
        .endpoints
        .iter()
        .find(|it| it.endpoint == *endpoint && Some(&it.method) == change.method.as_ref());
    match own {
        None if told.detail.other => None,
        own => Some(own.map_or(0, |it| it.totals.requests)),
    }
}

/// What a configuration takes away, for the question before it is published: how many endpoints, and the most used by their names with
/// their requests of the last day, where those are known. Nothing where none goes.
#[must_use]
pub fn removed(diff: &ConfigurationDiff, told: Option<&Statistics>) -> Option<(String, String)> {
    let gone = diff.changes.iter().filter_map(|change| {
        let endpoint = change.endpoint.as_ref()?;
        let method = change.method.as_deref().unwrap_or_default();
        let name = format!("{method} {endpoint}").trim().to_owned();
        let known = told.and_then(|told| requests(change, told));
        (change.kind == ChangeKind::Removed).then_some((known, name))
    });
    let mut gone: Vec<_> = gone.collect();
    gone.order_by(|a, b| b.0.cmp(&a.0).then_with(|| a.1.cmp(&b.1)));
    let named = gone.iter().take(NAMED).map(|(known, name)| match known {
        Some(n) => format!("{name} ({})", format::count(*n, "request")),
        None => name.clone(),
    });
    let mut text = named.collect::<Vec<_>>().join(", ");
    if gone.len() > NAMED {
        text += &format!(" and {} more", gone.len() - NAMED);
    }
    let is_known = gone.iter().any(|(known, _)| known.is_some());
    let since = if is_known { " in the last 24 h" } else { "" };
    let count = format::count(gone.len() as u64, "endpoint");
    (!gone.is_empty()).then(|| (format!("Removes {count}:"), format!("{text}{since}.")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use krakend_api::{EndpointTotals, Latency, Totals};

    #[test]
    fn a_question_names_the_most_used_endpoints_that_go() {
        let gone = |endpoint: &str| ConfigurationChange {
            kind: ChangeKind::Removed,
            subject: String::new(),
            method: Some("GET".to_owned()),
            endpoint: Some(endpoint.to_owned()),
            details: Vec::new(),
        };
        let mut diff = ConfigurationDiff {
            files: Vec::new(),
            declarable: Vec::new(),
            fleet: "default".to_owned(),
            from: 1,
            to: 2,
            endpoints_added: 0,
            endpoints_changed: 0,
            endpoints_removed: 2,
            changes: vec![gone("/old"), gone("/orders")],
            unified: String::new(),
        };
        let mut told = Statistics::default();
        told.endpoints.push(EndpointTotals {
            endpoint: "/orders".to_owned(),
            method: "GET".to_owned(),
            totals: Totals {
                requests: 1_234,
                ..Totals::default()
            },
            latency: Latency::default(),
        });
        let (bold, rest) = removed(&diff, Some(&told)).expect("two go");
        assert_eq!(bold, "Removes 2 endpoints:");
        assert_eq!(
            rest,
            "GET /orders (1,234 requests), GET /old (no requests) in the last 24 h."
        );
        let unknown = removed(&diff, None).expect("two go");
        assert_eq!(unknown.1, "GET /old, GET /orders.");
        diff.changes.clear();
        assert_eq!(removed(&diff, None), None);
    }

    #[test]
    fn a_removed_endpoint_tells_what_it_served_where_that_is_known() {
        let mut change = ConfigurationChange {
            kind: ChangeKind::Removed,
            subject: "endpoint GET /stock".to_owned(),
            method: Some("GET".to_owned()),
            endpoint: Some("/stock".to_owned()),
            details: Vec::new(),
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
        let mut told = Statistics::default();
        assert_eq!(requests(&change, &told), Some(0));
        told.detail.other = true;
        assert_eq!(requests(&change, &told), None, "it may be among the rest");
        told.endpoints = vec![served("POST", 9), served("GET", 7)];
        assert_eq!(requests(&change, &told), Some(7));
        change.kind = ChangeKind::Changed;
        assert_eq!(requests(&change, &told), None);
    }
}
