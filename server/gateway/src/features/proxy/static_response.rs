//! `static` of `proxy`: fixed data that an endpoint adds to its responses.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde_json::Value;

use crate::base::json::{JsonObject, LazyJson};
use crate::exchange::offload::Workers;
use crate::exchange::{NextProxy, Proxy, ProxyRequest, ProxyResponse};
use crate::features::{BuildContext, Diagnostics, LayerBuildError};
use crate::upstream::client::BackendCallError;

pub const NAME: &str = "static";

const STRATEGIES: [(&str, StaticDataStrategy); 5] = [
    ("always", StaticDataStrategy::Always),
    ("success", StaticDataStrategy::Success),
    ("errored", StaticDataStrategy::Errored),
    ("complete", StaticDataStrategy::Complete),
    ("incomplete", StaticDataStrategy::Incomplete),
];

/// Selects the responses to which the static data is added.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StaticDataStrategy {
    Always,
    Success,
    Errored,
    Complete,
    Incomplete,
}

struct StaticDataLayer {
    strategy: StaticDataStrategy,
    data: Arc<JsonObject>,
    workers: Workers,
    next: NextProxy,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    let Some(options) = options.get(NAME) else {
        return;
    };
    if !options.get("data").is_some_and(Value::is_object) {
        let message = "static needs \"data\", an object; otherwise KrakenD adds nothing";
        diagnostics.ignored("/static", message);
    }
    let names = STRATEGIES.map(|(name, _)| name);
    let strategy = options.get("strategy");
    if strategy.is_some_and(|it| !names.iter().any(|name| it == name)) {
        let message = format!(
            "the strategy is unknown, so KrakenD uses \"always\"; use one of {}",
            names.join(", ")
        );
        diagnostics.ignored("/static/strategy", message);
    }
}

pub fn wrap(
    options: &Value,
    next: NextProxy,
    _: &BuildContext<'_>,
) -> Result<NextProxy, LayerBuildError> {
    let options = options.get(NAME);
    let Some(data) = options.and_then(|it| it.get("data")?.as_object()) else {
        return Ok(next);
    };
    let strategy = options.and_then(|it| it.get("strategy"));
    let known = STRATEGIES
        .iter()
        .find(|(name, _)| strategy.is_some_and(|it| it == name));
    let members = data.iter();
    let members = members.map(|(name, value)| (name.as_str().into(), with_go_floats(value)));
    Ok(Arc::new(StaticDataLayer {
        strategy: known.map_or(StaticDataStrategy::Always, |(_, strategy)| *strategy),
        data: Arc::new(members.collect()),
        workers: Workers::default(),
        next,
    }))
}

impl StaticDataStrategy {
    fn applies_to(self, result: &Result<ProxyResponse, BackendCallError>) -> bool {
        let (errored, complete) = match result {
            Ok(response) => (!response.errors.is_empty(), response.is_complete),
            Err(_) => (true, false),
        };
        match self {
            StaticDataStrategy::Always => true,
            StaticDataStrategy::Success => !errored,
            StaticDataStrategy::Errored => errored,
            StaticDataStrategy::Complete => !errored && complete,
            StaticDataStrategy::Incomplete => !complete,
        }
    }
}

impl StaticDataLayer {
    async fn add(
        &self,
        result: Result<ProxyResponse, BackendCallError>,
    ) -> Result<ProxyResponse, BackendCallError> {
        // Static data must not hide from a client that its request body was rejected.
        let status = result
            .as_ref()
            .err()
            .and_then(BackendCallError::limit_status);
        if !self.strategy.applies_to(&result) || status.is_some_and(|it| it.is_client_error()) {
            return result;
        }
        let mut response = result.unwrap_or_else(|error| {
            let mut response = ProxyResponse::from_data(LazyJson::empty_object());
            response.is_complete = false;
            response.is_fallback = true;
            response.errors.push(error);
            response
        });
        let extend = |added: &JsonObject, data: LazyJson| {
            let mut members = data.into_object().unwrap_or_default();
            members.extend(added.clone());
            Ok(members.into())
        };
        response.data = (self.workers.transform(&self.data, response.data, extend)).await?;
        Ok(response)
    }
}

impl Proxy for StaticDataLayer {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        let future = self.next.call(request);
        future.then(|result| self.add(result)).boxed()
    }
}

/// Converts a configuration value as KrakenD does: every number is a float64, so `1.0` is serialized as `1`.
pub fn with_go_floats(value: &Value) -> LazyJson {
    match value {
        Value::Number(number) => {
            let number = number.as_f64().unwrap_or_default();
            let magnitude = number.abs();
            let text = if magnitude == 0.0 || (1e-6..1e21).contains(&magnitude) {
                number.to_string()
            } else {
                format!("{number:e}")
                    .replace('e', "e+")
                    .replace("e+-", "e-")
            };
            LazyJson::Float(text.into())
        }
        Value::Array(items) => LazyJson::Array(items.iter().map(with_go_floats).collect()),
        Value::Object(members) => {
            let members = members.iter();
            let members =
                members.map(|(name, value)| (name.as_str().into(), with_go_floats(value)));
            LazyJson::Object(members.collect())
        }
        other => LazyJson::from_serializable(other),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn numbers_are_formatted_like_go_floats() {
        for (value, expected) in [
            (json!(1.0), "1"),
            (json!(-0.25), "-0.25"),
            (
                json!(12_345_678_901_234_567_890_u64),
                "12345678901234567000",
            ),
            (json!(1e21), "1e+21"),
            (json!(1.5e-7), "1.5e-7"),
            (json!([{"a": 0}]), "[{\"a\":0}]"),
        ] {
            assert_eq!(with_go_floats(&value).to_bytes(), expected);
        }
    }

    #[test]
    fn each_strategy_applies_to_the_right_responses() {
        let partial = || {
            let mut response = ProxyResponse::from_data(LazyJson::empty_object());
            response.is_complete = false;
            response
        };
        let errored = || {
            let mut response = partial();
            response.errors.push(BackendCallError::Timeout);
            response
        };
        let results = [
            Ok(ProxyResponse::from_data(LazyJson::empty_object())),
            Ok(partial()),
            Ok(errored()),
            Err(BackendCallError::Timeout),
        ];
        for (strategy, expected) in [
            (StaticDataStrategy::Always, [true, true, true, true]),
            (StaticDataStrategy::Success, [true, true, false, false]),
            (StaticDataStrategy::Errored, [false, false, true, true]),
            (StaticDataStrategy::Complete, [true, false, false, false]),
            (StaticDataStrategy::Incomplete, [false, true, true, true]),
        ] {
            assert_eq!(
                results.each_ref().map(|it| strategy.applies_to(it)),
                expected,
                "{strategy:?}"
            );
        }
    }
}
