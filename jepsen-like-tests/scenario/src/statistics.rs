//! Compares the API's statistics with the ledger of sent requests.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use serde::Serialize;
use serde_json::Value;

use crate::documents::ENDPOINTS;
use crate::ledger::LedgerEntry;
use crate::nodes::{NodeProcess, SAMPLE_PERIOD_S};

/// A killed node may lose only the requests after its last persisted sample: one sampling period, plus the time to write the
/// sample.
const LOSS_WINDOW_MS: u64 = SAMPLE_PERIOD_S * 1_000 + 700;

/// Derives the expected statistics from the ledger's entries.
#[derive(Debug)]
pub struct SentRequests<'a> {
    entries: &'a [LedgerEntry],
}

/// The sent and the reported counts of one node.
#[derive(Debug, Serialize)]
pub struct NodeReconciliation {
    pub name: String,
    pub killed: bool,
    pub sent: u64,
    pub reported: u64,
    pub backend_calls: u64,
    pub backend_calls_reported: u64,
    pub missing_ms: u64,
}

impl<'a> SentRequests<'a> {
    /// Wraps the entries of a ledger.
    pub fn new(entries: &'a [LedgerEntry]) -> Self {
        Self { entries }
    }

    /// Returns the total number of backend calls that the requests should cause.
    pub fn backend_calls(&self) -> u64 {
        self.entries
            .iter()
            .map(|entry| ENDPOINTS[entry.endpoint].backends.len() as u64)
            .sum()
    }

    /// Requests to a node, by endpoint.
    fn requests(&self, node: usize, since_ms: u64, until_ms: u64) -> BTreeMap<&'static str, u64> {
        self.count(node, since_ms, until_ms, |endpoint, counts| {
            *counts.entry(ENDPOINTS[endpoint].pattern).or_default() += 1
        })
    }

    /// Counts the backend calls that the requests to a node should cause, by first path segment.
    fn calls(&self, node: usize, since_ms: u64, until_ms: u64) -> BTreeMap<&'static str, u64> {
        self.count(node, since_ms, until_ms, |endpoint, counts| {
            for backend in ENDPOINTS[endpoint].backends {
                *counts.entry(first_segment(backend)).or_default() += 1;
            }
        })
    }

    fn count(
        &self,
        node: usize,
        since_ms: u64,
        until_ms: u64,
        add: impl Fn(usize, &mut BTreeMap<&'static str, u64>),
    ) -> BTreeMap<&'static str, u64> {
        let mut counts = BTreeMap::new();
        for entry in self
            .entries
            .iter()
            .filter(|entry| entry.node == node && (since_ms..=until_ms).contains(&entry.at_ms))
        {
            add(entry.endpoint, &mut counts);
        }
        counts
    }
}

/// Compares one node's statistics with the requests sent to it.
///
/// # Errors
/// The counts differ. The error names the endpoint or backend, and both counts.
pub fn compare(
    sent_requests: &SentRequests<'_>,
    node: &NodeProcess,
    statistics: &Value,
) -> Result<NodeReconciliation> {
    let all = statistics["nodes"]
        .as_array()
        .context("no nodes in the statistics")?;
    let totals = all
        .iter()
        .find(|totals| totals["node_id"] == node.id.as_str());
    let totals = totals.with_context(|| format!("no statistics of {}", node.id))?;
    let index = node.target.index;
    let lost_since = node
        .killed_at_ms
        .map(|at| at.saturating_sub(LOSS_WINDOW_MS));
    let until = node.killed_at_ms.unwrap_or_default();
    let allowed_loss = |calls: bool| match lost_since {
        None => BTreeMap::new(),
        Some(since) if calls => sent_requests.calls(index, since, until),
        Some(since) => sent_requests.requests(index, since, until),
    };
    let sent = sent_requests.requests(index, 0, u64::MAX);
    let reported = requests_reported(totals);
    check("endpoint", &sent, &reported, &allowed_loss(false))?;
    let calls = sent_requests.calls(index, 0, u64::MAX);
    let calls_reported = calls_reported(totals);
    check("backend", &calls, &calls_reported, &allowed_loss(true))?;
    let missing_ms = totals["missing_ms"].as_u64().unwrap_or_default();
    if node.killed_at_ms.is_some() {
        ensure!(
            missing_ms > 0,
            "killed with -9, but no gap is shown (missing_ms is 0)"
        );
    }
    let sum = |counts: &BTreeMap<&str, u64>| counts.values().sum::<u64>();
    let sum_reported = |counts: &BTreeMap<String, u64>, of: &BTreeMap<&str, u64>| {
        of.keys().filter_map(|key| counts.get(*key)).sum::<u64>()
    };
    Ok(NodeReconciliation {
        name: node.target.name.clone(),
        killed: node.killed_at_ms.is_some(),
        sent: sum(&sent),
        reported: sum_reported(&reported, &sent),
        backend_calls: sum(&calls),
        backend_calls_reported: sum_reported(&calls_reported, &calls),
        missing_ms,
    })
}

/// Checks that each reported count is at most the sent count, and falls short by no more than `allowed_loss`.
fn check(
    label: &str,
    sent: &BTreeMap<&str, u64>,
    reported: &BTreeMap<String, u64>,
    allowed_loss: &BTreeMap<&str, u64>,
) -> Result<()> {
    let mut mismatches = Vec::new();
    for (key, sent) in sent {
        let reported = reported.get(*key).copied().unwrap_or_default();
        let min = sent - allowed_loss.get(key).copied().unwrap_or_default();
        if reported > *sent || reported < min {
            mismatches.push(format!(
                "{label} {key}: sent {sent}, reported {reported} (may lack {})",
                sent - min
            ));
        }
    }
    if mismatches.is_empty() {
        Ok(())
    } else {
        bail!(
            "{}; all that is reported: {reported:?}",
            mismatches.join("; ")
        )
    }
}

fn requests_reported(totals: &Value) -> BTreeMap<String, u64> {
    sums(&totals["endpoints"], |item| {
        (
            item["endpoint"].as_str().map(str::to_owned),
            item["requests"].as_u64(),
        )
    })
}

fn calls_reported(totals: &Value) -> BTreeMap<String, u64> {
    sums(&totals["backends"], |item| {
        (
            item["url_pattern"]
                .as_str()
                .map(|pattern| first_segment(pattern).to_owned()),
            item["calls"].as_u64(),
        )
    })
}

fn sums(
    list: &Value,
    extract: impl Fn(&Value) -> (Option<String>, Option<u64>),
) -> BTreeMap<String, u64> {
    let mut sums = BTreeMap::new();
    for item in list.as_array().into_iter().flatten() {
        if let (Some(key), Some(count)) = extract(item) {
            *sums.entry(key).or_default() += count;
        }
    }
    sums
}

/// Returns `/users` for `/users/{id}`. The rest is ignored, because gateways spell path parameters differently.
fn first_segment(path: &str) -> &str {
    let end = path
        .get(1..)
        .and_then(|rest| rest.find('/'))
        .map_or(path.len(), |at| at + 1);
    &path[..end]
}

/// Parses an RFC 3339 time into Unix milliseconds. Returns 0 if it is missing or invalid.
pub fn time_ms(value: &Value) -> u64 {
    let time = value
        .as_str()
        .and_then(|text| text.parse::<jiff::Timestamp>().ok());
    time.and_then(|time| u64::try_from(time.as_millisecond()).ok())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(count: u64) -> (BTreeMap<&'static str, u64>, BTreeMap<String, u64>) {
        (
            BTreeMap::from([("/users/{id}", 100)]),
            BTreeMap::from([("/users/{id}".to_owned(), count)]),
        )
    }

    #[test]
    fn a_doubled_request_is_found_and_a_lost_one_too() {
        for (reported, allowed, expected_ok) in [
            (100, 0, true),
            (101, 0, false),
            (99, 0, false),
            (99, 1, true),
            (98, 1, false),
            (101, 5, false),
        ] {
            let (sent, reported_counts) = counts(reported);
            let allowed_loss = BTreeMap::from([("/users/{id}", allowed)]);
            assert_eq!(
                check("endpoint", &sent, &reported_counts, &allowed_loss).is_ok(),
                expected_ok,
                "{reported} reported, {allowed} may lack"
            );
        }
    }

    #[test]
    fn parameters_do_not_matter_in_a_backends_name() {
        assert_eq!(first_segment("/users/{{.Id}}"), "/users");
        assert_eq!(first_segment("/slow"), "/slow");
    }
}
