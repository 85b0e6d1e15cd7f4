//! The options of a limit for the fleet, or of a tier's limit for one node.

use serde_json::Value;

use super::client::ClientStrategy;
use super::quota::Quota;
use crate::features::limits::LimitScope;
use crate::features::qos::ratelimit::bucket::RateLimitOptionReader;
use crate::features::{Diagnostics, OptionNames};

const RESTRICTING_OPTIONS: [&str; 7] = [
    "capacity",
    "client_capacity",
    "client_max_rate",
    "every",
    "key",
    "max_rate",
    "strategy",
];
/// Those from `connection_name` on configure Redis or KrakenD's memory, and have no effect.
const OTHER_OPTIONS: [&str; 7] = [
    "on_failure_allow",
    "shadow_mode",
    "connection_name",
    "connection_pool",
    "cleanup_period",
    "cleanup_threads",
    "num_shards",
];

pub struct LimitOptions {
    pub(super) scope: LimitScope,
    /// Whether requests over the limit are only counted.
    pub(super) is_shadow: bool,
    pub(super) overall: Option<Quota>,
    pub(super) per_client: Option<(Quota, ClientStrategy)>,
}

impl LimitOptions {
    pub fn parse(options: &Value, scope: LimitScope, diagnostics: &mut Diagnostics) -> Self {
        let names = OptionNames {
            known: &[RESTRICTING_OPTIONS, OTHER_OPTIONS].concat(),
            restricting: &RESTRICTING_OPTIONS,
        };
        diagnostics.unknown_options(options, &names);
        for name in ["connection_name", "connection_pool"] {
            if options.get(name).is_some() {
                let message = "the embedded gateway uses no Redis: the nodes of a fleet enforce this limit together";
                diagnostics.warn(format!("/{name}"), message);
            }
        }
        let mut reader = RateLimitOptionReader::new(options, diagnostics);
        let (every, allows_on_failure) = (reader.period(), flag(&mut reader, "on_failure_allow"));
        let [overall, per_client] = ["", "client_"].map(|prefix| {
            let rate = reader.number(&format!("{prefix}max_rate"));
            let capacity = reader.number(&format!("{prefix}capacity"));
            if rate == 0.0 && capacity > 0.0 {
                let message = format!(
                    "{prefix}capacity has no effect without {prefix}max_rate: max_rate goes with capacity, and client_max_rate with client_capacity"
                );
                reader.diagnostics.warn(format!("/{prefix}capacity"), message);
            }
            if rate >= 2.0 && capacity == 0.0 && every.as_secs() > 1 {
                let message = format!(
                    "without {prefix}capacity, a burst is only the rate of one second, and at least one request; to allow the whole period's requests at once, set it to {rate}"
                );
                reader.diagnostics.warn(format!("/{prefix}max_rate"), message);
            }
            Quota::new(rate, every, capacity as u64, allows_on_failure)
        });
        if overall.is_none() && per_client.is_none() {
            reader.warn_no_limit("max_rate or client_max_rate");
        }
        Self {
            scope,
            is_shadow: flag(&mut reader, "shadow_mode"),
            overall,
            per_client: per_client.and_then(|it| Some((it, ClientStrategy::parse(&mut reader)?))),
        }
    }
}

fn flag(reader: &mut RateLimitOptionReader<'_>, name: &str) -> bool {
    let value = reader.get(name).filter(|it| !it.is_null());
    if value.is_some_and(|it| !it.is_boolean()) {
        reader.diagnostics.error(
            format!("/{name}"),
            format!("{name:?} must be true or false"),
        );
    }
    value.and_then(Value::as_bool).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_option_without_its_expected_effect_gets_a_warning() {
        for (options, warnings) in [
            (json!({"client_max_rate": 5, "client_capacity": 5}), 0),
            (json!({"client_max_rate": 5, "capacity": 5}), 1),
            (json!({"max_rate": 5, "client_capacity": 5}), 1),
            (json!({"max_rate": 5, "every": "0s"}), 1),
            (json!({"max_rate": 100, "every": "1m"}), 1),
            (json!({"max_rate": 100, "capacity": 1, "every": "1m"}), 0),
        ] {
            let mut diagnostics = Diagnostics::default();
            LimitOptions::parse(&options, LimitScope::Fleet, &mut diagnostics);
            assert_eq!(diagnostics.entries.len(), warnings, "{options}");
        }
    }
}
