//! `qos/ratelimit/service`: how often the whole service is called, by all clients together and by each.
//!
//! Only KrakenD's Enterprise edition has it, so it follows the documentation: the options and statuses of `qos/ratelimit/router`,
//! with buckets that all endpoints share.

use serde_json::Value;

use super::qos_ratelimit_router::{ClientCapacity, Limits};
use super::{Notes, Place};
use crate::engine::NextResponder;

pub fn check(options: &Value, notes: &mut Notes) {
    if Limits::read(options, notes, ClientCapacity::Documented).is_by_parameter() {
        let message = "with the strategy \"param\", every endpoint without this parameter answers 429; use qos/ratelimit/router on the endpoints that have it";
        notes.warn("/strategy", message);
    }
}

pub fn wrap(
    options: &Value,
    next: NextResponder,
    place: &Place<'_>,
) -> Result<NextResponder, String> {
    let mut notes = Notes::default();
    let limits = Limits::read(options, &mut notes, ClientCapacity::Documented);
    notes.refused()?;
    Ok(limits.around(next, place))
}

#[cfg(test)]
mod tests {
    use crate::config::{Severity, Strictness, check};

    fn found(extra: &str, strictness: Strictness) -> Vec<(Severity, &'static str)> {
        let document = format!(r#"{{"version": 3, "extra_config": {{{extra}}}}}"#);
        let findings = check(document.as_bytes(), strictness).findings;
        findings.iter().map(|it| (it.severity, it.code)).collect()
    }

    #[test]
    fn every_fleet_is_warned_that_krakend_ce_ignores_the_limit() {
        let limit = r#""qos/ratelimit/service": {"client_max_rate": 5, "strategy": "ip"}"#;
        for strictness in [Strictness::Strict, Strictness::Lenient] {
            let warning = (Severity::Warning, "enterprise-namespace");
            assert_eq!(found(limit, strictness), [warning]);
        }
    }

    #[test]
    fn redis_is_refused_for_the_embedded_gateway_only_and_a_bad_option_is_a_warning() {
        let redis = r#""qos/ratelimit/service/redis": {"max_rate": 5}"#;
        let code = "enterprise-namespace";
        assert!(found(redis, Strictness::Strict).contains(&(Severity::Error, code)));
        assert!(found(redis, Strictness::Lenient).contains(&(Severity::Warning, code)));
        let text = r#""qos/ratelimit/service": {"max_rate": "5"}"#;
        assert!(found(text, Strictness::Strict).contains(&(Severity::Warning, "bad-option")));
    }

    #[test]
    fn a_limit_by_parameter_is_a_warning() {
        let limit =
            r#""qos/ratelimit/service": {"client_max_rate": 5, "strategy": "param", "key": "id"}"#;
        assert!(found(limit, Strictness::Strict).contains(&(Severity::Warning, "option")));
    }
}
