//! Merges the result of a real KrakenD's check into the report of the built-in check.

use krakend_redact::push_token;
use krakend_routing::{parameters, to_gin_path};
use serde_json::Value;

use super::coerce::coerce_like_krakend;
use super::positions::PositionIndex;
use super::report::{ConfigReport, Finding, FindingGroup, FindingSeverity};
use super::source;

/// Codes of errors that KrakenD's check misses, but that make KrakenD exit at startup.
const FATAL_AT_START: [&str; 5] = [
    "duplicate-endpoint",
    "parameter-name-conflict",
    "reserved-path",
    "bad-path",
    "bad-port",
];

/// Codes for broken scripts and files. KrakenD's check does not inspect those, so these errors stand even if it accepts the
/// document. In lenient mode, the built-in check reports other problems with these codes only as warnings.
const FATAL_AT_RUN_TIME: [&str; 2] = ["bad-option", "bad-file"];

/// The result of checking a document with a real KrakenD.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KrakendCheckResult {
    /// The KrakenD that ran the check, such as `KrakenD 2.13.8 on web-1`.
    pub checked_by: String,
    /// The output of the failed check, or `None` if KrakenD accepts the document.
    pub rejection: Option<String>,
}

impl ConfigReport {
    /// Merges KrakenD's result into the report. It takes precedence over the built-in check, because KrakenD will serve the
    /// document.
    #[must_use]
    pub fn merge_krakend_check(mut self, document: &[u8], result: &KrakendCheckResult) -> Self {
        let Some(rejection) = &result.rejection else {
            self.for_each_finding(|finding| {
                let is_fatal = FATAL_AT_START.contains(&finding.code)
                    || FATAL_AT_RUN_TIME.contains(&finding.code);
                if finding.severity == FindingSeverity::Error && !is_fatal {
                    finding.severity = FindingSeverity::Warning;
                    finding.message =
                        format!("{} ({} accepts it)", finding.message, result.checked_by);
                }
            });
            return self;
        };
        let Ok(source::ParsedDocument { text, value, .. }) = source::read(document) else {
            return self;
        };
        let value = coerce_like_krakend(&value);
        let reasons: Vec<_> = extract_reasons(rejection)
            .into_iter()
            .map(|reason| (locate_reason(reason, &value), reason))
            .collect();
        let index = PositionIndex::build(text, reasons.iter().map(|(pointer, _)| pointer.as_str()));
        for (pointer, reason) in &reasons {
            let found = index.find(pointer, false);
            let message = format!("{}: {reason}", result.checked_by);
            let mut is_merged = false;
            self.for_each_finding(|finding| {
                if finding.severity == FindingSeverity::Error && finding.pointer == found.pointer {
                    is_merged = true;
                    finding.message = format!("{} ({message})", finding.message);
                }
            });
            if !is_merged {
                self.add(Finding {
                    severity: FindingSeverity::Error,
                    code: "krakend-refuses",
                    pointer: found.pointer,
                    line: found.position.line,
                    column: found.position.column,
                    message,
                    drops_protection: false,
                    is_unknown_option: false,
                    fails_requests: false,
                    subject: String::new(),
                });
            }
        }
        self
    }

    /// Adds a warning that no KrakenD was available to check the document.
    #[must_use]
    pub fn warn_krakend_check_skipped(mut self, reason: &str) -> Self {
        let message = format!(
            "{reason}, so only the built-in check ran; a gateway may still refuse this version and keep its current one"
        );
        self.warn_about_document("krakend-not-asked", message);
        self
    }

    /// Adds a warning that has no position in the document.
    pub fn warn_about_document(&mut self, code: &'static str, message: String) {
        self.add(Finding {
            severity: FindingSeverity::Warning,
            code,
            pointer: String::new(),
            line: 1,
            column: 1,
            message,
            drops_protection: false,
            is_unknown_option: false,
            fails_requests: false,
            subject: String::new(),
        });
    }

    fn for_each_finding(&mut self, mut change: impl FnMut(&mut Finding)) {
        self.findings.iter_mut().for_each(&mut change);
        let groups = self.summary.iter_mut().map(|group| &mut group.first);
        groups.for_each(change);
    }

    pub(super) fn add(&mut self, finding: Finding) {
        let sort_key = |it: &Finding| (it.line, it.column, it.severity);
        let index = self
            .findings
            .partition_point(|it| sort_key(it) <= sort_key(&finding));
        self.findings.insert(index, finding.clone());
        let index = self
            .summary
            .partition_point(|it| sort_key(&it.first) <= sort_key(&finding));
        let first = finding;
        self.summary.insert(index, FindingGroup { first, count: 1 });
    }
}

/// Extracts the individual error messages, verbatim, from the output of KrakenD's check.
fn extract_reasons(output: &str) -> Vec<&str> {
    let error = output
        .find("ERROR")
        .map_or(output, |index| &output[index..]);
    // Skip the file name, which is local to the node.
    let reason = error.split_once("': ").map_or(error, |(_, reason)| reason);
    let reason = reason.split("\n\ngoroutine ").next().unwrap_or(reason);
    match reason.split_once("error(s):\n") {
        Some((_, list)) => list
            .lines()
            .map(|line| line.trim().trim_start_matches("* "))
            .filter(|line| !line.is_empty())
            .collect(),
        None => vec![reason.trim()],
    }
}

/// The JSON pointer of the member that an error message refers to. Empty if the message does not identify one.
fn locate_reason(reason: &str, document: &Value) -> String {
    let quoted = reason.split('\'').nth(1).unwrap_or_default();
    if reason.starts_with('\'') {
        return json_pointer(quoted);
    }
    let after = |prefix: &str| reason.split_once(prefix).map(|(_, rest)| rest);
    if reason.starts_with("unsupported version") {
        return "/version".to_owned();
    }
    if reason.starts_with("invalid ip address") {
        return "/listen_ip".to_owned();
    }
    if let Some(rest) = after("endpoint: ") {
        let endpoint = rest.split(',').next().unwrap_or_default();
        let backend = after("backend: ").and_then(|rest| rest.split('.').next());
        return match find_endpoint(document, endpoint) {
            Some(index) => format!(
                "/endpoints/{index}/backend/{}/url_pattern",
                backend.unwrap_or("0")
            ),
            None => String::new(),
        };
    }
    if reason.starts_with("ignoring the '") {
        let index = find_endpoint(document, quoted);
        return index.map_or(String::new(), |index| {
            format!("/endpoints/{index}/endpoint")
        });
    }
    if let Some(rest) = reason.strip_prefix("host ") {
        let host = rest.split(" not valid").next().unwrap_or_default();
        return find_host(document, host).unwrap_or_default();
    }
    String::new()
}

/// Converts a path such as `endpoints[0].backend[1].host` to the JSON pointer `/endpoints/0/backend/1/host`.
fn json_pointer(path: &str) -> String {
    let mut json_pointer = String::new();
    let tokens = path.split(['.', '[', ']']);
    for token in tokens.filter(|token| !token.is_empty()) {
        push_token(&mut json_pointer, token);
    }
    json_pointer
}

/// The index of the endpoint that KrakenD names as, for example, `GET /users/:id`. The method may be empty, because KrakenD
/// applies the default late.
fn find_endpoint(document: &Value, route: &str) -> Option<usize> {
    let (method, path) = route.split_once(' ')?;
    let anywhere = document["disable_rest"].as_bool().unwrap_or_default();
    let is_match = |endpoint: &Value| {
        let endpoint_path = endpoint["endpoint"].as_str().unwrap_or_default();
        let endpoint_path = format!(
            "/{}",
            endpoint_path.strip_prefix('/').unwrap_or(endpoint_path)
        );
        let endpoint_method = endpoint["method"].as_str().unwrap_or_default();
        let same = endpoint_path == path
            || to_gin_path(&endpoint_path, &parameters(&endpoint_path, anywhere)) == path;
        same && (endpoint_method == method || endpoint_method.is_empty() && method == "GET")
    };
    document["endpoints"].as_array()?.iter().position(is_match)
}

fn find_host(document: &Value, host: &str) -> Option<String> {
    let find_in = |owner: &Value, pointer: String| {
        let hosts = owner["host"].as_array()?;
        let index = hosts.iter().position(|it| it.as_str() == Some(host))?;
        Some(format!("{pointer}/host/{index}"))
    };
    if let Some(found) = find_in(document, String::new()) {
        return Some(found);
    }
    let endpoints = document["endpoints"].as_array()?.iter().enumerate();
    endpoints
        .flat_map(|(index, endpoint)| {
            let backends = endpoint["backend"].as_array().into_iter().flatten();
            backends.enumerate().map(move |(number, backend)| {
                (backend, format!("/endpoints/{index}/backend/{number}"))
            })
        })
        .find_map(|(backend, pointer)| find_in(backend, pointer))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::{CheckStrictness, check};

    const DOCUMENT: &str = r#"{"version": 3, "host": ["http://h:80"], "endpoints": [
{"endpoint": "/a/{id}", "backend": [{"url_pattern": "/b"},
{"url_pattern": "/{x}"}, {"host": ["http://a/b"]}]},
{"endpoint": "/b", "method": "POST", "timeout": "3"}]}"#;

    fn rejected_with(reason: &str) -> KrakendCheckResult {
        KrakendCheckResult {
            checked_by: "KrakenD 2.13.8 on web-1".into(),
            rejection: Some(format!(
                "Parsing configuration file: /x/a.json\nERROR parsing the configuration file:\t'/x/a.json': {reason}\n\n"
            )),
        }
    }

    #[test]
    fn krakends_errors_are_reported_at_the_right_line() {
        for (reason, line) in [
            (
                "undefined output param 'x'! endpoint: GET /a/:id, backend: 1. input: [id], output: [x]",
                3,
            ),
            ("host http://a/b not valid: invalid host", 3),
            (
                "ignoring the 'POST /b' endpoint, since it has 0 backends defined!",
                4,
            ),
            ("unsupported version: 2 (want: 3)", 1),
            ("something that nobody has read before", 1),
        ] {
            let report = ConfigReport::default()
                .merge_krakend_check(DOCUMENT.as_bytes(), &rejected_with(reason));
            let [finding] = report.findings.as_slice() else {
                panic!("{report}")
            };
            assert_eq!(finding.line, line, "{report}");
            assert_eq!(
                finding.message,
                format!("KrakenD 2.13.8 on web-1: {reason}")
            );
            assert!(report.has_errors());
        }
    }

    #[test]
    fn several_reasons_are_several_findings_and_join_what_is_known_of_the_same_place() {
        let reasons = "decoding failed due to the following error(s):\n\n'endpoints[1].timeout' time: missing unit in duration\n'port' cannot parse value as 'int'\n";
        let builtin = check(DOCUMENT.as_bytes(), CheckStrictness::Lenient);
        let before = builtin.findings.len();
        let report = builtin.merge_krakend_check(DOCUMENT.as_bytes(), &rejected_with(reasons));
        assert_eq!(report.findings.len(), before + 1, "{report}");
        let text = report.to_string();
        assert!(text.contains("such as") && text.contains("(KrakenD 2.13.8 on web-1: 'endpoints[1].timeout' time: missing unit in duration)"), "{text}");
    }

    #[test]
    fn an_error_that_krakend_accepts_becomes_a_warning_unless_it_is_fatal_at_startup() {
        let accepted = KrakendCheckResult {
            rejection: None,
            ..rejected_with("")
        };
        let merged_report = |document: &str| {
            let report = check(document.as_bytes(), CheckStrictness::Lenient);
            assert!(report.has_errors(), "{report}");
            report.merge_krakend_check(document.as_bytes(), &accepted)
        };
        let report = merged_report(r#"{"version": 3, "timeout": "3"}"#);
        assert!(
            !report.has_errors() && report.to_string().contains("on web-1 accepts it"),
            "{report}"
        );
        assert!(merged_report(r#"{"version": 3, "port": 70000}"#).has_errors());
    }
}
