//! `qos/ratelimit/service`: limits the rate of requests to the whole service, both overall and per client.
//!
//! Only KrakenD's Enterprise edition has this feature, so the implementation follows the documentation: the options and statuses
//! of `qos/ratelimit/router`, with buckets that all endpoints share.

use serde_json::Value;

use super::router::{DefaultClientCapacity, RateLimits};
use crate::exchange::NextResponder;
use crate::features::{BuildContext, Diagnostics, LayerBuildError};

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    if RateLimits::parse(options, diagnostics, DefaultClientCapacity::Documented).is_by_parameter()
    {
        let message = "with the strategy \"param\", every endpoint without this parameter answers 429; use qos/ratelimit/router on the endpoints that have it";
        diagnostics.warn("/strategy", message);
    }
}

pub fn wrap(
    options: &Value,
    next: NextResponder,
    context: &BuildContext<'_>,
) -> Result<NextResponder, LayerBuildError> {
    let mut diagnostics = Diagnostics::default();
    let limits = RateLimits::parse(options, &mut diagnostics, DefaultClientCapacity::Documented);
    diagnostics.ensure_no_errors()?;
    Ok(limits.wrap(next, context))
}

#[cfg(test)]
mod tests {
    use crate::check::{CheckStrictness, FindingSeverity, check};

    fn finding_codes(
        extra: &str,
        strictness: CheckStrictness,
    ) -> Vec<(FindingSeverity, &'static str)> {
        let document = format!(r#"{{"version": 3, "extra_config": {{{extra}}}}}"#);
        let findings = check(document.as_bytes(), strictness).findings;
        findings.iter().map(|it| (it.severity, it.code)).collect()
    }

    #[test]
    fn every_fleet_is_warned_that_krakend_ce_ignores_the_limit() {
        let limit = r#""qos/ratelimit/service": {"max_rate": 5}"#;
        for strictness in [CheckStrictness::Strict, CheckStrictness::Lenient] {
            let warning = (FindingSeverity::Warning, "enterprise-namespace");
            assert_eq!(finding_codes(limit, strictness), [warning]);
        }
    }

    #[test]
    fn a_bad_option_is_a_warning() {
        let text = r#""qos/ratelimit/service": {"max_rate": "5"}"#;
        assert!(
            finding_codes(text, CheckStrictness::Strict)
                .contains(&(FindingSeverity::Warning, "bad-option"))
        );
    }

    #[test]
    fn a_limit_by_parameter_is_a_warning() {
        let limit =
            r#""qos/ratelimit/service": {"client_max_rate": 5, "strategy": "param", "key": "id"}"#;
        assert!(
            finding_codes(limit, CheckStrictness::Strict)
                .contains(&(FindingSeverity::Warning, "option"))
        );
    }
}
