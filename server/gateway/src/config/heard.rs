//! What a real KrakenD said of a document, beside what is known here.

use krakend_redact::push_token;
use serde_json::Value;

use super::{
    convert::as_krakend_reads,
    paths::{parameters, routed},
    positions::Index,
    report::{Finding, Report, Severity, Summary},
    source,
};

/// Mistakes that KrakenD's check passes over, and that end it when it starts.
const FATAL_AT_START: [&str; 5] = [
    "duplicate-endpoint",
    "parameter-name-conflict",
    "reserved-path",
    "bad-path",
    "bad-port",
];

/// Broken scripts and files, which KrakenD's check does not look at. A lenient check uses these codes for no other errors.
const FATAL_AT_RUN_TIME: [&str; 2] = ["bad-option", "bad-file"];

/// A KrakenD's answer to a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heard {
    /// Who it is, such as `KrakenD 2.13.8 on web-1`.
    pub by: String,
    /// What its check wrote; `None` when it takes the document.
    pub refusal: Option<String>,
}

impl Report {
    /// The report with the word of who will serve the document: that counts more than what is believed here.
    #[must_use]
    pub fn with_word(mut self, document: &[u8], heard: &Heard) -> Self {
        let Some(refusal) = &heard.refusal else {
            self.each(|finding| {
                let is_fatal = FATAL_AT_START.contains(&finding.code)
                    || FATAL_AT_RUN_TIME.contains(&finding.code);
                if finding.severity == Severity::Error && !is_fatal {
                    finding.severity = Severity::Warning;
                    finding.message = format!("{} ({} accepts it)", finding.message, heard.by);
                }
            });
            return self;
        };
        let Ok(source::Source { text, value, .. }) = source::read(document) else {
            return self;
        };
        let value = as_krakend_reads(&value);
        let reasons: Vec<_> = reasons(refusal)
            .into_iter()
            .map(|reason| (place(reason, &value), reason))
            .collect();
        let index = Index::build(text, reasons.iter().map(|(pointer, _)| pointer.as_str()));
        for (pointer, reason) in &reasons {
            let found = index.find(pointer, false);
            let told = format!("{}: {reason}", heard.by);
            let mut known = false;
            self.each(|finding| {
                if finding.severity == Severity::Error && finding.pointer == found.pointer {
                    known = true;
                    finding.message = format!("{} ({told})", finding.message);
                }
            });
            if !known {
                self.add(Finding {
                    severity: Severity::Error,
                    code: "krakend-refuses",
                    pointer: found.pointer,
                    line: found.position.line,
                    column: found.position.column,
                    message: told,
                    drops_protection: false,
                    is_unknown_option: false,
                    subject: String::new(),
                });
            }
        }
        self
    }

    /// The report when no KrakenD could be asked.
    #[must_use]
    pub fn without_word(mut self, why: &str) -> Self {
        self.add(Finding {
            severity: Severity::Warning,
            code: "krakend-not-asked",
            pointer: String::new(),
            line: 1,
            column: 1,
            message: format!(
                "{why}, so only the built-in check ran; a gateway may still refuse this version and keep its current one"
            ),
drops_protection: false, is_unknown_option: false,
subject: String::new(),
        });
        self
    }

    fn each(&mut self, mut change: impl FnMut(&mut Finding)) {
        self.findings.iter_mut().for_each(&mut change);
        let kinds = self.summary.iter_mut().map(|kind| &mut kind.first);
        kinds.for_each(change);
    }

    pub(super) fn add(&mut self, finding: Finding) {
        let place = |it: &Finding| (it.line, it.column, it.severity);
        let at = self
            .findings
            .partition_point(|it| place(it) <= place(&finding));
        self.findings.insert(at, finding.clone());
        let at = self
            .summary
            .partition_point(|it| place(&it.first) <= place(&finding));
        let first = finding;
        self.summary.insert(at, Summary { first, count: 1 });
    }
}

/// The reasons in what KrakenD's check wrote, in its own words.
fn reasons(words: &str) -> Vec<&str> {
    let error = words.find("ERROR").map_or(words, |at| &words[at..]);
    // Behind the file, whose name is the node's.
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

/// JSON pointer to what a reason is about, as far as it says so.
fn place(reason: &str, document: &Value) -> String {
    let quoted = reason.split('\'').nth(1).unwrap_or_default();
    if reason.starts_with('\'') {
        return pointer(quoted);
    }
    let after = |words: &str| reason.split_once(words).map(|(_, rest)| rest);
    if reason.starts_with("unsupported version") {
        return "/version".to_owned();
    }
    if reason.starts_with("invalid ip address") {
        return "/listen_ip".to_owned();
    }
    if let Some(rest) = after("endpoint: ") {
        let endpoint = rest.split(',').next().unwrap_or_default();
        let backend = after("backend: ").and_then(|rest| rest.split('.').next());
        return match endpoint_at(document, endpoint) {
            Some(at) => format!(
                "/endpoints/{at}/backend/{}/url_pattern",
                backend.unwrap_or("0")
            ),
            None => String::new(),
        };
    }
    if reason.starts_with("ignoring the '") {
        let at = endpoint_at(document, quoted);
        return at.map_or(String::new(), |at| format!("/endpoints/{at}/endpoint"));
    }
    if let Some(rest) = reason.strip_prefix("host ") {
        let host = rest.split(" not valid").next().unwrap_or_default();
        return find_host(document, host).unwrap_or_default();
    }
    String::new()
}

/// From `endpoints[0].backend[1].host` to `/endpoints/0/backend/1/host`.
fn pointer(path: &str) -> String {
    let mut pointer = String::new();
    let tokens = path.split(['.', '[', ']']);
    for token in tokens.filter(|token| !token.is_empty()) {
        push_token(&mut pointer, token);
    }
    pointer
}

/// The endpoint that KrakenD calls `GET /users/:id`; it may have left out the method, which it fills in late.
fn endpoint_at(document: &Value, named: &str) -> Option<usize> {
    let (method, path) = named.split_once(' ')?;
    let anywhere = document["disable_rest"].as_bool().unwrap_or_default();
    let is_it = |endpoint: &Value| {
        let written = endpoint["endpoint"].as_str().unwrap_or_default();
        let written = format!("/{}", written.strip_prefix('/').unwrap_or(written));
        let has = endpoint["method"].as_str().unwrap_or_default();
        let same = written == path || routed(&written, &parameters(&written, anywhere)) == path;
        same && (has == method || has.is_empty() && method == "GET")
    };
    document["endpoints"].as_array()?.iter().position(is_it)
}

fn find_host(document: &Value, host: &str) -> Option<String> {
    let among = |owner: &Value, pointer: String| {
        let hosts = owner["host"].as_array()?;
        let at = hosts.iter().position(|it| it.as_str() == Some(host))?;
        Some(format!("{pointer}/host/{at}"))
    };
    if let Some(found) = among(document, String::new()) {
        return Some(found);
    }
    let endpoints = document["endpoints"].as_array()?.iter().enumerate();
    endpoints
        .flat_map(|(at, endpoint)| {
            let backends = endpoint["backend"].as_array().into_iter().flatten();
            backends.enumerate().map(move |(number, backend)| {
                (backend, format!("/endpoints/{at}/backend/{number}"))
            })
        })
        .find_map(|(backend, pointer)| among(backend, pointer))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Strictness, check};

    const DOCUMENT: &str = r#"{"version": 3, "host": ["http://h:80"], "endpoints": [
{"endpoint": "/a/{id}", "backend": [{"url_pattern": "/b"},
{"url_pattern": "/{x}"}, {"host": ["http://a/b"]}]},
{"endpoint": "/b", "method": "POST", "timeout": "3"}]}"#;

    fn word(reason: &str) -> Heard {
        Heard {
            by: "KrakenD 2.13.8 on web-1".into(),
            refusal: Some(format!(
                "Parsing configuration file: /x/a.json\nERROR parsing the configuration file:\t'/x/a.json': {reason}\n\n"
            )),
        }
    }

    #[test]
    fn krakends_words_stand_at_their_place() {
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
            let report = Report::default().with_word(DOCUMENT.as_bytes(), &word(reason));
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
        let known = check(DOCUMENT.as_bytes(), Strictness::Lenient);
        let before = known.findings.len();
        let report = known.with_word(DOCUMENT.as_bytes(), &word(reasons));
        assert_eq!(report.findings.len(), before + 1, "{report}");
        let text = report.to_string();
        assert!(text.contains("such as") && text.contains("(KrakenD 2.13.8 on web-1: 'endpoints[1].timeout' time: missing unit in duration)"), "{text}");
    }

    #[test]
    fn what_krakend_takes_is_no_error_unless_it_shows_at_the_start_only() {
        let takes = Heard {
            refusal: None,
            ..word("")
        };
        let judged = |document: &str| {
            let report = check(document.as_bytes(), Strictness::Lenient);
            assert!(report.has_errors(), "{report}");
            report.with_word(document.as_bytes(), &takes)
        };
        let report = judged(r#"{"version": 3, "timeout": "3"}"#);
        assert!(
            !report.has_errors() && report.to_string().contains("on web-1 accepts it"),
            "{report}"
        );
        assert!(judged(r#"{"version": 3, "port": 70000}"#).has_errors());
    }
}
