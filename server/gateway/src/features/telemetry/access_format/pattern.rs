//! Parses the patterns of an access log, such as `%{method} %{path} %{latencyMs:.1f}`.
//!
//! The syntax and the presets are KrakenD Enterprise's. The variables from `route` on are ours.

use std::time::Duration;

use http::HeaderName;
use http::header::HOST;

use crate::features::telemetry::log_pattern::{LogFieldWidth, TimeFormat};

const DEFAULT_TIME_LAYOUT: &str = "2006/01/02 - 15:04:05.000";
const NAMED_TIME_LAYOUTS: [(&str, &str); 10] = [
    ("ansic", "Mon Jan 2 15:04:05 2006"),
    ("unixdate", "Mon Jan 2 15:04:05 MST 2006"),
    ("rfc822", "02 Jan 06 15:04 MST"),
    ("rfc822z", "02 Jan 06 15:04 -0700"),
    ("rfc850", "Monday, 02-Jan-06 15:04:05 MST"),
    ("rfc1123", "Mon, 02 Jan 2006 15:04:05 MST"),
    ("rfc1123z", "Mon, 02 Jan 2006 15:04:05 -0700"),
    ("rfc3339", "2006-01-02T15:04:05Z07:00"),
    ("rfc3339nano", "2006-01-02T15:04:05.999999999Z07:00"),
    ("kitchen", "3:04PM"),
];
/// A latency has no more digits than nanoseconds give.
const MAX_DECIMALS: usize = 9;

/// The pattern of a value of `access_log_format` other than `custom`.
pub fn preset(name: &str) -> Option<&'static str> {
    Some(match name {
        "default" => {
            "%{prefix} %{time} [AccessLog] |%{statusCode}| %{latencyMs} | %{clientIP} | %{method} %{path}"
        }
        "httpdCommon" => r#"%{clientIP} - - [%{time}] "%{method} %{uri} %{proto}" %{statusCode} -"#,
        // KrakenD's schema has the first spelling, and its documentation both.
        "httpdCombine" | "httpdCombined" => {
            r#"%{clientIP} - - [%{time}] "%{method} %{uri} %{proto}" %{statusCode} - "%{header.Referer}" "%{header.User-Agent}""#
        }
        "json" => concat!(
            r#"{"prefix":"%{prefix}","time":"%{time}","status_code":%{statusCode},"latency":"%{latency}","#,
            r#""client_ip":"%{clientIP}","method":"%{method}","path":"%{path}","route":%{route:json},"#,
            r#""duration_ms":%{latencyMs:json},"bytes":%{bytes},"backend":%{backend:json},"cause":%{cause:json},"#,
            r#""version":%{version:json},"request_id":%{requestId:json},"trace_id":%{traceId:json},"#,
            r#""key_name":%{keyName:json}}"#,
        ),
        _ => return None,
    })
}

#[derive(Debug, Default)]
pub struct AccessPattern {
    pub segments: Vec<Segment>,
    /// The headers that the pattern prints, which are copied from the request.
    pub headers: Vec<HeaderSelector>,
}

#[derive(Debug)]
pub struct HeaderSelector {
    pub name: HeaderName,
    /// Selects one of several lines.
    pub index: usize,
}

#[derive(Debug)]
pub enum Segment {
    Text(String),
    Time(TimeFormat),
    Field(Variable, FieldFormat),
}

#[derive(Debug)]
pub enum Variable {
    Prefix,
    StatusCode,
    /// The latency in this unit.
    Latency(Duration),
    ClientIp,
    Method,
    Path,
    Uri,
    Query,
    QueryParameter(String),
    Scheme,
    Protocol,
    /// An index into [`AccessPattern::headers`].
    Header(usize),
    Claim(String),
    Route,
    Bytes,
    Backend,
    Cause,
    Version,
    RequestId,
    TraceId,
    KeyName,
}

/// A Go formatting verb such as `.3fms` or `-8q`, or `json`.
#[derive(Debug, Default)]
pub struct FieldFormat {
    pub width: LogFieldWidth,
    pub decimals: usize,
    pub is_quoted: bool,
    /// Whether a missing value is `null`.
    pub is_json: bool,
    pub suffix: String,
}

#[derive(Debug, thiserror::Error)]
pub enum AccessPatternError {
    #[error("it has no variable such as %{{path}}")]
    NoVariable,
    #[error("%{{{0}}} is not a variable of the access log")]
    UnknownVariable(String),
    #[error("a %{{ is never closed")]
    Unclosed,
}

impl AccessPattern {
    /// The pattern's last line break is optional. Any other becomes a space.
    pub fn parse(text: &str) -> Result<Self, AccessPatternError> {
        let mut pattern = Self::default();
        let mut rest = text.trim_end_matches(['\r', '\n']);
        while let Some((literal, opened)) = rest.split_once("%{") {
            let (field, after) = opened.split_once('}').ok_or(AccessPatternError::Unclosed)?;
            pattern.segments.push(Segment::Text(literal.to_owned()));
            let segment = pattern.parse_field(field)?;
            pattern.segments.push(segment);
            rest = after;
        }
        if pattern.segments.is_empty() {
            return Err(AccessPatternError::NoVariable);
        }
        pattern.segments.push(Segment::Text(rest.to_owned()));
        Ok(pattern)
    }

    pub fn has_claims(&self) -> bool {
        let mut segments = self.segments.iter();
        segments.any(|segment| matches!(segment, Segment::Field(Variable::Claim(_), _)))
    }

    fn parse_field(&mut self, field: &str) -> Result<Segment, AccessPatternError> {
        let (name, layout) = field.split_once(':').unwrap_or((field, ""));
        if name == "time" {
            let named = NAMED_TIME_LAYOUTS
                .iter()
                .find(|(known, _)| *known == layout);
            return Ok(Segment::Time(TimeFormat::parse(match named {
                Some((_, layout)) => layout,
                None if layout.is_empty() => DEFAULT_TIME_LAYOUT,
                None => layout,
            })));
        }
        let variable = self.parse_variable(name);
        let variable =
            variable.ok_or_else(|| AccessPatternError::UnknownVariable(name.to_owned()))?;
        let layout = match (name, layout) {
            ("latency", "") => ".3fs",
            ("latencyMs", "") => ".3fms",
            ("latencyUs", "") => ".3fus",
            ("latencyNs", "") => "dns",
            _ => layout,
        };
        Ok(Segment::Field(variable, FieldFormat::parse(layout)))
    }

    fn parse_variable(&mut self, name: &str) -> Option<Variable> {
        Some(match name {
            "prefix" => Variable::Prefix,
            "statusCode" => Variable::StatusCode,
            "latency" => Variable::Latency(Duration::from_secs(1)),
            "latencyMs" => Variable::Latency(Duration::from_millis(1)),
            "latencyUs" => Variable::Latency(Duration::from_micros(1)),
            "latencyNs" => Variable::Latency(Duration::from_nanos(1)),
            "clientIP" => Variable::ClientIp,
            "method" => Variable::Method,
            "path" => Variable::Path,
            "uri" => Variable::Uri,
            "query" => Variable::Query,
            "scheme" => Variable::Scheme,
            "proto" => Variable::Protocol,
            "host" => self.add_header(HOST, 0),
            "route" => Variable::Route,
            "bytes" => Variable::Bytes,
            "backend" => Variable::Backend,
            "cause" => Variable::Cause,
            "version" => Variable::Version,
            "requestId" => Variable::RequestId,
            "traceId" => Variable::TraceId,
            "keyName" => Variable::KeyName,
            _ => match name.split_once('.')? {
                ("query", parameter) => Variable::QueryParameter(parameter.to_owned()),
                ("jwt", claim) => Variable::Claim(claim.to_owned()),
                ("header", selector) => {
                    let (header, index) = selector.split_once('.').unwrap_or((selector, "0"));
                    self.add_header(header.parse().ok()?, index.parse().ok()?)
                }
                _ => return None,
            },
        })
    }

    fn add_header(&mut self, name: HeaderName, index: usize) -> Variable {
        self.headers.push(HeaderSelector { name, index });
        Variable::Header(self.headers.len() - 1)
    }
}

impl FieldFormat {
    fn parse(layout: &str) -> Self {
        if layout == "json" {
            return Self {
                decimals: 3,
                is_quoted: true,
                is_json: true,
                ..Self::default()
            };
        }
        let verb_offset = layout.find(|letter: char| letter.is_ascii_alphabetic());
        let (flags, rest) = layout.split_at(verb_offset.unwrap_or(layout.len()));
        let (verb, suffix) = rest.split_at(rest.len().min(1));
        let mut width = LogFieldWidth::parse(flags);
        // A number's precision is not a limit on its length.
        let decimals = match verb {
            "f" => width.max.take().unwrap_or(6).min(MAX_DECIMALS),
            _ => 0,
        };
        Self {
            width,
            decimals,
            is_quoted: verb == "q",
            is_json: false,
            suffix: suffix.to_owned(),
        }
    }
}
