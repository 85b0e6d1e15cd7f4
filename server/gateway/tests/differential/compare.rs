//! Compares the two gateways by what the client and the backend observe for one request.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::SocketAddr;

use serde_json::Value;

use crate::backend::RecordedRequest;
use crate::intended_differences;
use crate::wire::{RawRequest, RawResponse};

/// One gateway's response to a request, and the backend requests that it sent for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestOutcome {
    pub response: RawResponse,
    /// Sorted, because backends are called concurrently.
    pub backend_requests: Vec<RecordedRequest>,
}

impl RequestOutcome {
    /// Builds a normalized outcome, without the values that vary between runs and the headers that are never compared.
    pub fn new(
        mut response: RawResponse,
        mut backend_requests: Vec<RecordedRequest>,
        backend: SocketAddr,
    ) -> RequestOutcome {
        // Mask the backend's address: it differs between the gateways, and some responses contain it.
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
        // Mask the version number, because each gateway reports its own.
        if let Some((before, version)) = value.split_once("Version ") {
            let hidden = version == "undefined";
            *value = format!("{before}Version {}", if hidden { version } else { "x" });
        }
    }
}

/// A request with the outcomes of both gateways, for finding and displaying their differences.
pub struct OutcomeDiff {
    pub request: RawRequest,
    pub endpoint: Value,
    pub ours: RequestOutcome,
    pub theirs: RequestOutcome,
}

impl OutcomeDiff {
    /// Names the parts of the outcomes that differ, such as the status or a header. Intended differences are left out.
    pub fn mismatches(&self) -> BTreeSet<String> {
        let (mut ours, mut theirs) = (self.ours.clone(), self.theirs.clone());
        if self.endpoint.get("concurrent_calls").is_some() {
            // The number of identical calls that are in flight when the first response arrives depends on timing.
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
