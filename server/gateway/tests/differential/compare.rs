//! What a client and the backend can tell of one request, and where two gateways differ.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::SocketAddr;

use serde_json::Value;

use crate::backend::RecordedRequest;
use crate::intended_differences;
use crate::wire::{RawRequest, RawResponse};

/// All that one gateway did with a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestOutcome {
    pub response: RawResponse,
    /// Sorted: backends are asked side by side.
    pub backend_requests: Vec<RecordedRequest>,
}

impl RequestOutcome {
    /// Without what differs from one run to the next, and what is never compared.
    pub fn new(
        mut response: RawResponse,
        mut backend_requests: Vec<RecordedRequest>,
        backend: SocketAddr,
    ) -> RequestOutcome {
        // Each gateway has its own door to the backend, and some answers name it.
        let backend_address = backend.to_string();
        let text: String = response.body.iter().map(|byte| char::from(*byte)).collect();
        if text.contains(&backend_address) {
            response.body = text.replace(&backend_address, "backend").into_bytes();
        }
        let headers = backend_requests
            .iter_mut()
            .flat_map(|backend_requests| &mut backend_requests.headers);
        for (_, value) in headers.chain(&mut response.headers) {
            *value = value.replace(&backend_address, "backend");
        }
        normalize_headers(
            &mut response.headers,
            &intended_differences::IGNORED_RESPONSE_HEADERS,
        );
        for backend_requests in &mut backend_requests {
            normalize_headers(
                &mut backend_requests.headers,
                &intended_differences::IGNORED_REQUEST_HEADERS,
            );
        }
        backend_requests.sort();
        RequestOutcome {
            response,
            backend_requests,
        }
    }
}

fn normalize_headers(headers: &mut Vec<(String, String)>, ignored: &[(&str, &str)]) {
    headers.retain(|(name, _)| !ignored.iter().any(|(ignored, _)| ignored == name));
    for (_, value) in headers {
        // Both name their own version.
        if let Some((before, version)) = value.split_once("Version ") {
            let hidden = version == "undefined";
            *value = format!("{before}Version {}", if hidden { version } else { "x" });
        }
    }
}

/// A request on which the two differ.
pub struct OutcomeDiff {
    pub request: RawRequest,
    pub endpoint: Value,
    pub ours: RequestOutcome,
    pub theirs: RequestOutcome,
}

impl OutcomeDiff {
    /// Where they differ, less what is meant.
    pub fn mismatches(&self) -> BTreeSet<String> {
        let (mut ours, mut theirs) = (self.ours.clone(), self.theirs.clone());
        if self.endpoint.get("concurrent_calls").is_some() {
            // How many of the same are under way when the first answer comes is chance.
            ours.backend_requests.dedup();
            theirs.backend_requests.dedup();
        }
        let mut mismatches = BTreeSet::new();
        if ours.response.status != theirs.response.status {
            let (ours, theirs) = (ours.response.status, theirs.response.status);
            mismatches.insert(format!("status {ours} for {theirs}"));
        }
        headers(
            "header",
            &ours.response.headers,
            &theirs.response.headers,
            &mut mismatches,
        );
        if ours.response.body != theirs.response.body {
            mismatches.insert("body".to_owned());
        }
        if ours.backend_requests.len() != theirs.backend_requests.len() {
            mismatches.insert("asked times".to_owned());
        }
        for (ours, theirs) in ours.backend_requests.iter().zip(&theirs.backend_requests) {
            if ours.method != theirs.method {
                mismatches.insert("asked method".to_owned());
            }
            if ours.target != theirs.target {
                mismatches.insert("asked target".to_owned());
            }
            if ours.body != theirs.body {
                mismatches.insert("asked body".to_owned());
            }
            headers(
                "asked header",
                &ours.headers,
                &theirs.headers,
                &mut mismatches,
            );
        }
        mismatches.retain(|mismatch| intended_differences::find_reason(mismatch, self).is_none());
        mismatches
    }
}

fn headers(
    label: &str,
    ours: &[(String, String)],
    theirs: &[(String, String)],
    mismatches: &mut BTreeSet<String>,
) {
    let values_of = |headers: &[(String, String)], name: &str| {
        let same = headers.iter().filter(|(other, _)| other == name);
        same.map(|(_, value)| value.clone()).collect::<Vec<_>>()
    };
    for (name, _) in ours.iter().chain(theirs) {
        if values_of(ours, name) != values_of(theirs, name) {
            mismatches.insert(format!("{label} {name}"));
        }
    }
}

impl std::fmt::Display for OutcomeDiff {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        writeln!(
            out,
            "  endpoint {}\n  sent     {}",
            self.endpoint, self.request
        )?;
        for (side, outcome) in [("ours", &self.ours), ("theirs", &self.theirs)] {
            writeln!(out, "  {side:<8} {}", format_outcome(outcome))?;
        }
        Ok(())
    }
}

fn format_outcome(outcome: &RequestOutcome) -> String {
    let response = &outcome.response;
    let truncate = |body: &[u8]| {
        let body = body.escape_ascii().to_string().replace("\\\"", "\"");
        body.chars().take(400).collect::<String>()
    };
    let format_headers = |headers: &[(String, String)]| {
        let headers = headers
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        headers.collect::<Vec<_>>().join("; ")
    };
    let mut text = format!(
        "{} [{}] {}",
        response.status,
        format_headers(&response.headers),
        truncate(&response.body)
    );
    for request in &outcome.backend_requests {
        let headers = format_headers(&request.headers);
        let (method, target) = (&request.method, &request.target);
        let _ = write!(
            text,
            "\n           asked {method} {target} [{headers}] {}\n           given {}",
            truncate(&request.body),
            request.response
        );
    }
    text
}
