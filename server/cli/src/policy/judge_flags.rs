//! The flags for the rollout judge's settings, shared by `fleets policy` and every command that starts a rollout.

use krakend_api as api;
use krakend_settings::parse_duration;

use crate::{api_path::percent_encode, hint::shell_quote, tables::format_duration};

const HEADING: &str = "Judge";

#[derive(Clone, Debug, Default, PartialEq, clap::Args)]
pub struct RolloutJudgeFlags {
    /// Tolerated increase in the 5xx rate, in percentage points [default: 0]
    #[arg(long, value_name = "POINTS", value_parser = parse_points, help_heading = HEADING)]
    error_margin: Option<f64>,
    /// Tolerated increase in the 4xx rate, in percentage points [default: 2]
    #[arg(long, value_name = "POINTS", value_parser = parse_points, help_heading = HEADING)]
    client_error_margin: Option<f64>,
    /// Factor by which a latency percentile may grow, in addition to --latency-margin [default: 1.5]
    #[arg(long, value_name = "FACTOR", value_parser = parse_factor, help_heading = HEADING)]
    latency_factor: Option<f64>,
    /// Tolerated latency increase on top of --latency-factor, in milliseconds [default: 50]
    #[arg(long, value_name = "MS", value_parser = parse_milliseconds, help_heading = HEADING)]
    latency_margin: Option<u32>,
    /// Minimum number of requests on the updated nodes for a window to be evaluated [default: 20]
    #[arg(long, value_name = "COUNT", help_heading = HEADING)]
    min_requests: Option<u32>,
    /// Time after a node switches during which its latency is ignored [default: a third of the window, at most 30s]
    #[arg(long, value_name = "TIME", value_parser = parse_duration, help_heading = HEADING)]
    warm_up: Option<u64>,
    /// Endpoint to exclude from evaluation, for example /health, "GET /reports" or "/admin/*"; can be repeated. `none` clears a
    /// fleet's list
    #[arg(long, value_name = "ENDPOINT", value_delimiter = ',', help_heading = HEADING)]
    exclude: Vec<String>,
}

fn parse_number(text: &str, unit: &str) -> Result<f64, String> {
    let number = text
        .trim()
        .trim_end_matches(unit)
        .trim()
        .parse::<f64>()
        .ok();
    let number = number.filter(|it| it.is_finite() && *it >= 0.0);
    number.ok_or_else(|| "write a number such as 1.5".into())
}

fn parse_points(text: &str) -> Result<f64, String> {
    parse_number(text, "%")
}

fn parse_factor(text: &str) -> Result<f64, String> {
    parse_number(text, "x")
}

fn parse_milliseconds(text: &str) -> Result<u32, String> {
    let number = text.trim().trim_end_matches("ms").trim().parse();
    number.map_err(|_| "write milliseconds, such as 200 or 200ms".into())
}

impl RolloutJudgeFlags {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the settings `base`, overridden by the flags that were given. `--exclude` replaces the whole list.
    pub fn apply_to(&self, base: api::JudgeSettings) -> api::JudgeSettings {
        let excluded = self
            .exclude
            .iter()
            .filter(|it| !it.eq_ignore_ascii_case("none"));
        api::JudgeSettings {
            error_margin: self.error_margin.or(base.error_margin),
            client_error_margin: self.client_error_margin.or(base.client_error_margin),
            latency_factor: self.latency_factor.or(base.latency_factor),
            latency_margin_ms: self.latency_margin.or(base.latency_margin_ms),
            min_requests: self.min_requests.or(base.min_requests),
            warm_up_s: self.warm_up.or(base.warm_up_s),
            exclude: if self.exclude.is_empty() {
                base.exclude
            } else {
                excluded.cloned().collect()
            },
        }
    }

    /// Returns the given flags as query parameters, each `key=value`.
    pub fn query_parameters(&self) -> Vec<String> {
        let settings = self.apply_to(api::JudgeSettings::default());
        let pairs = [
            ("error_margin", to_text(settings.error_margin)),
            ("client_error_margin", to_text(settings.client_error_margin)),
            ("latency_factor", to_text(settings.latency_factor)),
            ("latency_margin_ms", to_text(settings.latency_margin_ms)),
            ("min_requests", to_text(settings.min_requests)),
            ("warm_up_s", to_text(settings.warm_up_s)),
            (
                "exclude",
                Some(settings.exclude.join(",")).filter(|it| !it.is_empty()),
            ),
        ];
        let entries = pairs.into_iter();
        entries
            .filter_map(|(key, value)| Some(format!("{key}={}", percent_encode(&value?))))
            .collect()
    }
}

fn to_text(value: Option<impl ToString>) -> Option<String> {
    value.map(|it| it.to_string())
}

/// Formats the settings as the flags that produce them. Returns `None` for the defaults.
pub fn format_as_flags(settings: &api::JudgeSettings) -> Option<String> {
    let values = [
        ("error-margin", to_text(settings.error_margin)),
        ("client-error-margin", to_text(settings.client_error_margin)),
        ("latency-factor", to_text(settings.latency_factor)),
        ("latency-margin", to_text(settings.latency_margin_ms)),
        ("min-requests", to_text(settings.min_requests)),
        ("warm-up", settings.warm_up_s.map(format_duration)),
    ];
    let values = values
        .into_iter()
        .filter_map(|(name, value)| Some(format!("--{name} {}", value?)));
    let excluded = settings
        .exclude
        .iter()
        .map(|it| format!("--exclude {}", shell_quote(it)));
    Some(values.chain(excluded).collect::<Vec<_>>().join(" ")).filter(|it| !it.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::parse_args;

    fn flags(line: &str) -> RolloutJudgeFlags {
        parse_args(line).expect("flags")
    }

    #[test]
    fn flags_take_their_units_and_keep_what_they_do_not_name() {
        let all = flags(
            "--error-margin 0.5% --latency-factor 2x --latency-margin 200ms --exclude /a,/b*",
        );
        let settings = all.apply_to(api::JudgeSettings::default());
        assert_eq!(
            format_as_flags(&settings).expect("flags"),
            "--error-margin 0.5 --latency-factor 2 --latency-margin 200 --exclude '/a' --exclude '/b*'"
        );
        let emptied = flags("--exclude none").apply_to(settings);
        assert_eq!(
            (emptied.exclude.len(), emptied.error_margin),
            (0, Some(0.5))
        );
    }
}
