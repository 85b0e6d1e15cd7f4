//! The judge's options: a fleet's thresholds and excluded endpoints, and the findings that a publisher declares as expected for one
//! version.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use super::policy::{MAX_DURATION_S, PolicyError, invalid_value};

/// Maximum number of excluded endpoints, and of expected findings.
const MAX_PATTERNS: usize = 1_000;
const MAX_PATH_BYTES: usize = 1_000;
const METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];
const PER_MILLION: f64 = 1e6;
const MAX_DEFAULT_WARM_UP_MS: u64 = 30_000;

/// Overrides of the judge's defaults. Fractions are stored as integers, so that replicas compare equal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JudgeSettings {
    /// The increase in the share of 5xx that is tolerated, in parts per million.
    pub error_margin_ppm: Option<u32>,
    /// The tolerated increase in the share of 4xx, in parts per million.
    pub client_error_margin_ppm: Option<u32>,
    /// A latency percentile may grow to this percentage of its baseline value, plus `latency_margin_ms`.
    pub latency_factor_percent: Option<u32>,
    pub latency_margin_ms: Option<u32>,
    /// Minimum number of requests on the switched nodes for a verification window to be judged.
    pub min_requests: Option<u32>,
    /// The warm-up period after a switch, whose samples are left out of the latency comparison.
    pub warm_up_s: Option<u64>,
    pub exclude: Vec<EndpointPattern>,
}

/// The judge's settings and expected findings for one rollout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JudgeOptions {
    pub settings: JudgeSettings,
    pub expected: Vec<ExpectedFinding>,
}

/// Matches endpoints by their path as written in the configuration, or by a prefix followed by `*`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointPattern {
    /// `None` matches every method.
    pub method: Option<String>,
    pub path: String,
}

/// The findings that can be declared as expected. Append new variants at the end: their index is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FindingKind {
    Errors,
    ClientErrors,
    RejectionsGone,
    Slow,
    /// Requests for an endpoint that the version removes.
    Removed,
    Memory,
    Restarts,
    NoTraffic,
    Redirects,
    /// Responses that are empty, or have another media type.
    Content,
    /// Requests that stop arriving on the switched nodes.
    MissingRequests,
    /// This kind and the next are found in the documents, before any node changes.
    LostProtection,
    LostInput,
}

/// A finding that the publisher declares as intended, so that it does not fail the rollout.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpectedFinding {
    pub kind: FindingKind,
    /// `None` matches any endpoint.
    pub endpoint: Option<EndpointPattern>,
}

impl JudgeSettings {
    /// Fills unset values from `other`, and combines the exclusions of both.
    pub fn or(mut self, other: Self) -> Self {
        extend_distinct(&mut self.exclude, other.exclude);
        Self {
            error_margin_ppm: self.error_margin_ppm.or(other.error_margin_ppm),
            client_error_margin_ppm: (self.client_error_margin_ppm)
                .or(other.client_error_margin_ppm),
            latency_factor_percent: self.latency_factor_percent.or(other.latency_factor_percent),
            latency_margin_ms: self.latency_margin_ms.or(other.latency_margin_ms),
            min_requests: self.min_requests.or(other.min_requests),
            warm_up_s: self.warm_up_s.or(other.warm_up_s),
            exclude: self.exclude,
        }
    }

    pub fn validate(&self) -> Result<(), PolicyError> {
        let margins = [self.error_margin_ppm, self.client_error_margin_ppm];
        let problem = if margins.into_iter().flatten().any(|it| it > 1_000_000) {
            "a margin must be between 0 and 100 percentage points"
        } else if (self.latency_factor_percent).is_some_and(|it| !(100..=100_000).contains(&it)) {
            "the latency factor must be between 1 and 1000"
        } else if self.min_requests == Some(0) {
            "a window needs at least one request to be judged"
        } else if self.warm_up_s.is_some_and(|it| it > MAX_DURATION_S) {
            "the warm-up can be a day at most"
        } else if self.exclude.len() > MAX_PATTERNS {
            "at most 1000 endpoints can be excluded: use patterns such as /admin/*"
        } else {
            return Ok(());
        };
        Err(PolicyError(problem.into()))
    }

    /// Formats the settings for events and the audit trail.
    pub(crate) fn describe(&self) -> String {
        let settings = self.clone();
        let expected = Vec::new();
        JudgeOptions { settings, expected }.to_string()
    }

    pub fn error_margin(&self) -> f64 {
        f64::from(self.error_margin_ppm.unwrap_or(0)) / PER_MILLION
    }

    /// The tolerated increase in the 4xx rate, as a fraction. The default is above zero, because clients cause 4xx by themselves.
    pub fn client_error_margin(&self) -> f64 {
        f64::from(self.client_error_margin_ppm.unwrap_or(20_000)) / PER_MILLION
    }

    /// The highest latency that does not count as slow, given the baseline's latency at the same percentile.
    pub fn latency_limit_ms(&self, baseline_ms: f64) -> f64 {
        let factor = f64::from(self.latency_factor_percent.unwrap_or(150)) / 100.0;
        baseline_ms * factor + f64::from(self.latency_margin_ms.unwrap_or(50))
    }

    pub fn min_requests(&self) -> u64 {
        self.min_requests.unwrap_or(20).into()
    }

    /// The length of the warm-up. The default leaves most of even a short window for judging latency.
    pub fn warm_up_ms(&self, verify_ms: u64) -> u64 {
        let default = MAX_DEFAULT_WARM_UP_MS.min(verify_ms / 3);
        self.warm_up_s.map_or(default, |it| it * 1_000)
    }
}

impl JudgeOptions {
    /// Fills unset settings from `other`, and combines the expected findings of both.
    pub fn or(mut self, other: Self) -> Self {
        extend_distinct(&mut self.expected, other.expected);
        self.settings = self.settings.or(other.settings);
        self
    }

    /// Whether these options add an expected finding or an excluded endpoint to `current`, or set a different threshold.
    pub fn changes(&self, current: &Self) -> bool {
        let mut merged = current.clone().or(self.clone());
        merged.settings = JudgeSettings {
            exclude: merged.settings.exclude.clone(),
            ..self.settings.clone().or(merged.settings)
        };
        merged != *current
    }

    pub fn validate(&self) -> Result<(), PolicyError> {
        if self.expected.len() > MAX_PATTERNS {
            let text = "at most 1000 findings can be expected: use patterns such as /admin/*";
            return Err(PolicyError(text.into()));
        }
        self.settings.validate()
    }

    /// Whether a finding of this kind is expected on `endpoint` (method, path). `None` matches only a declaration that names no
    /// endpoint.
    pub fn expects(&self, kind: FindingKind, endpoint: Option<(&str, &str)>) -> bool {
        let mut of_kind = self
            .expected
            .iter()
            .filter(|declared| declared.kind.covers(kind));
        of_kind.any(|it| match (&it.endpoint, endpoint) {
            (None, _) => true,
            (Some(pattern), Some((method, path))) => pattern.matches(method, path),
            (Some(_), None) => false,
        })
    }

    /// Whether a finding of this kind is declared as expected with an explicit endpoint pattern that matches this method and
    /// path.
    pub fn expects_by_name(&self, kind: FindingKind, method: &str, path: &str) -> bool {
        let of_kind = self
            .expected
            .iter()
            .filter(|declared| declared.kind.covers(kind));
        let mut patterns = of_kind.filter_map(|it| it.endpoint.as_ref());
        patterns.any(|it| it.matches(method, path))
    }
}

fn extend_distinct<T: PartialEq>(items: &mut Vec<T>, more: Vec<T>) {
    for item in more {
        if !items.contains(&item) {
            items.push(item);
        }
    }
}

impl EndpointPattern {
    pub fn matches(&self, method: &str, path: &str) -> bool {
        let is_same_path = match self.path.strip_suffix('*') {
            Some(prefix) => path.starts_with(prefix),
            None => path == self.path,
        };
        is_same_path && self.method.as_ref().is_none_or(|it| it == method)
    }
}

impl FindingKind {
    pub const ALL: [Self; 13] = [
        Self::Errors,
        Self::ClientErrors,
        Self::Redirects,
        Self::RejectionsGone,
        Self::Slow,
        Self::Removed,
        Self::Memory,
        Self::Restarts,
        Self::NoTraffic,
        Self::Content,
        Self::MissingRequests,
        Self::LostProtection,
        Self::LostInput,
    ];

    /// The same name that [`super::RolloutReason::kind`] returns for this finding.
    pub fn name(self) -> &'static str {
        match self {
            Self::Errors => "errors",
            Self::ClientErrors => "client-errors",
            Self::Redirects => "redirects",
            Self::RejectionsGone => "rejections-gone",
            Self::Slow => "slow",
            Self::Removed => "removed",
            Self::Memory => "memory",
            Self::Restarts => "restarts",
            Self::NoTraffic => "no-traffic",
            Self::Content => "content",
            Self::MissingRequests => "missing-requests",
            Self::LostProtection => "lost-protection",
            Self::LostInput => "lost-input",
        }
    }

    /// Whether a declaration of this kind covers a finding of the other. A protection that is given up rejects no requests.
    fn covers(self, other: Self) -> bool {
        self == other || (self == Self::LostProtection && other == Self::RejectionsGone)
    }

    pub fn is_node_level(self) -> bool {
        matches!(self, Self::Memory | Self::Restarts | Self::NoTraffic)
    }
}

impl FromStr for EndpointPattern {
    type Err = PolicyError;

    /// Parses `/orders`, `GET /orders` or `GET:/orders`.
    fn from_str(text: &str) -> Result<Self, PolicyError> {
        let invalid = || {
            invalid_value(
                text,
                "an endpoint such as /orders, \"GET /orders\" or /admin/*",
            )
        };
        let (method, path) = text.split_at(text.find('/').ok_or_else(invalid)?);
        let method = method.trim().trim_end_matches(':').to_ascii_uppercase();
        let path = path.trim_end();
        let is_usable = path.len() <= MAX_PATH_BYTES && !path.contains(char::is_control);
        if !is_usable || !(method.is_empty() || METHODS.contains(&method.as_str())) {
            return Err(invalid());
        }
        Ok(Self {
            method: Some(method).filter(|it| !it.is_empty()),
            path: path.into(),
        })
    }
}

impl FromStr for ExpectedFinding {
    type Err = PolicyError;

    /// Parses `FINDING[:ENDPOINT]`.
    fn from_str(text: &str) -> Result<Self, PolicyError> {
        let (name, endpoint) = match text.split_once(':') {
            Some((name, endpoint)) => (name, Some(endpoint.parse()?)),
            None => (text, None),
        };
        let spelling = name.trim().to_ascii_lowercase().replace('_', "-");
        let kind = FindingKind::ALL
            .into_iter()
            .find(|it| it.name() == spelling);
        let names = FindingKind::ALL.map(FindingKind::name).join(", ");
        let kind = kind.ok_or_else(|| invalid_value(name, &format!("a finding ({names})")))?;
        match (kind, &endpoint) {
            (FindingKind::Removed, None) => Err(PolicyError(
                "`removed` must name its endpoint, as in removed:/orders".into(),
            )),
            (kind, Some(_)) if kind.is_node_level() => Err(PolicyError(format!(
                "`{spelling}` is about nodes, so it takes no endpoint"
            ))),
            _ => Ok(Self { kind, endpoint }),
        }
    }
}

impl fmt::Display for EndpointPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.method {
            Some(method) => write!(f, "{method} {}", self.path),
            None => f.write_str(&self.path),
        }
    }
}

impl fmt::Display for ExpectedFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.endpoint {
            Some(endpoint) => write!(f, "{}:{endpoint}", self.kind.name()),
            None => f.write_str(self.kind.name()),
        }
    }
}

impl fmt::Display for JudgeOptions {
    /// Formats the options for events and the audit trail.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = &self.settings;
        let points = |ppm: u32| f64::from(ppm) / 1e4;
        let values = [
            (settings.error_margin_ppm).map(|it| format!("error margin {}", points(it))),
            (settings.client_error_margin_ppm).map(|it| format!("4xx margin {}", points(it))),
            (settings.latency_factor_percent)
                .map(|it| format!("latency factor {}", f64::from(it) / 100.0)),
            (settings.latency_margin_ms).map(|it| format!("latency margin {it} ms")),
            (settings.min_requests).map(|it| format!("at least {it} requests")),
            (settings.warm_up_s).map(|it| format!("warm-up {it} s")),
        ];
        let mut parts: Vec<_> = values.into_iter().flatten().collect();
        parts.extend(settings.exclude.iter().map(|it| format!("excludes {it}")));
        parts.extend(self.expected.iter().map(|it| format!("expects {it}")));
        if parts.is_empty() {
            return f.write_str("the defaults");
        }
        f.write_str(&parts.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expectation_is_read_in_its_usual_spellings() {
        for (input, canonical) in [
            ("slow", "slow"),
            (
                " Rejections_Gone : get /a/{id} ",
                "rejections-gone:GET /a/{id}",
            ),
            ("removed:POST:/v1/jobs:run", "removed:POST /v1/jobs:run"),
            ("errors:/admin/*", "errors:/admin/*"),
        ] {
            let parsed = input.parse::<ExpectedFinding>().map(|it| it.to_string());
            assert_eq!(parsed, Ok(canonical.into()));
        }
    }

    #[test]
    fn a_wrong_expectation_names_its_cause() {
        for (input, cause) in [
            ("latency", "is not a finding (errors, "),
            ("removed", "must name its endpoint"),
            ("errors:orders", "is not an endpoint"),
            ("errors:GOT /orders", "is not an endpoint"),
            ("memory:/orders", "takes no endpoint"),
        ] {
            let error = input
                .parse::<ExpectedFinding>()
                .expect_err(input)
                .to_string();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn a_pattern_matches_whole_paths_unless_it_ends_in_a_star() {
        let matches = |pattern: &str, method, path| {
            let pattern: EndpointPattern = pattern.parse().expect("a pattern");
            pattern.matches(method, path)
        };
        assert!(matches("/order", "PUT", "/order") && !matches("/order", "GET", "/orders"));
        assert!(matches("GET /a/*", "GET", "/a/b") && !matches("GET /a/*", "PUT", "/a/b"));
    }

    #[test]
    fn options_change_a_rollout_only_with_something_that_it_lacks() {
        let options = |expected: &[&str], min_requests| JudgeOptions {
            settings: JudgeSettings {
                min_requests,
                ..JudgeSettings::default()
            },
            expected: expected.iter().flat_map(|it| it.parse()).collect(),
        };
        let current = options(&["slow", "errors:/a"], Some(5));
        for (expected, min_requests, changes) in [
            (&[][..], None, false),
            (&["errors:/a", "slow"], Some(5), false),
            (&["errors:/b"], None, true),
            (&[], Some(6), true),
        ] {
            assert_eq!(options(expected, min_requests).changes(&current), changes);
        }
    }
}
