//! `static` of `proxy`: members that an endpoint adds to its answers.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde_json::Value;

use super::{Notes, Place};
use crate::engine::{Answer, CallError, NextProxy, Proxy, Request};
use crate::json::{Json, Object};

pub const NAME: &str = "static";

const STRATEGIES: [(&str, When); 5] = [
    ("always", When::Always),
    ("success", When::Success),
    ("errored", When::Errored),
    ("complete", When::Complete),
    ("incomplete", When::Incomplete),
];

/// Which answers get them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum When {
    Always,
    Success,
    Errored,
    Complete,
    Incomplete,
}

struct Static {
    when: When,
    data: Object,
    next: NextProxy,
}

pub fn check(options: &Value, notes: &mut Notes) {
    let Some(options) = options.get(NAME) else {
        return;
    };
    if !options.get("data").is_some_and(Value::is_object) {
        let message = "static needs \"data\", an object; otherwise KrakenD adds nothing";
        notes.ignored("/static", message);
    }
    let names = STRATEGIES.map(|(name, _)| name);
    let strategy = options.get("strategy");
    if strategy.is_some_and(|it| !names.iter().any(|name| it == name)) {
        let message = format!(
            "the strategy is unknown, so KrakenD uses \"always\"; use one of {}",
            names.join(", ")
        );
        notes.ignored("/static/strategy", message);
    }
}

pub fn wrap(options: &Value, next: NextProxy, _: &Place<'_>) -> Result<NextProxy, String> {
    let options = options.get(NAME);
    let Some(data) = options.and_then(|it| it.get("data")?.as_object()) else {
        return Ok(next);
    };
    let strategy = options.and_then(|it| it.get("strategy"));
    let known = STRATEGIES
        .iter()
        .find(|(name, _)| strategy.is_some_and(|it| it == name));
    let members = data.iter();
    Ok(Arc::new(Static {
        when: known.map_or(When::Always, |(_, when)| *when),
        data: members
            .map(|(name, value)| (name.as_str().into(), as_go_reads(value)))
            .collect(),
        next,
    }))
}

impl When {
    fn fits(self, result: &Result<Answer, CallError>) -> bool {
        let (errored, complete) = match result {
            Ok(answer) => (!answer.errors.is_empty(), answer.is_complete),
            Err(_) => (true, false),
        };
        match self {
            When::Always => true,
            When::Success => !errored,
            When::Errored => errored,
            When::Complete => !errored && complete,
            When::Incomplete => !complete,
        }
    }
}

impl Static {
    fn add(&self, result: Result<Answer, CallError>) -> Result<Answer, CallError> {
        // A client must learn that its body was rejected.
        let status = result.as_ref().err().and_then(CallError::limit_status);
        if !self.when.fits(&result) || status.is_some_and(|it| it.is_client_error()) {
            return result;
        }
        let mut answer = result.unwrap_or_else(|error| {
            let mut answer = Answer::of(Json::empty_object());
            answer.is_complete = false;
            answer.errors.push(error);
            answer
        });
        if !answer.data.is_object() {
            answer.data = Json::empty_object();
        }
        if let Some(members) = answer.data.object_mut() {
            members.extend(self.data.clone());
        }
        Ok(answer)
    }
}

impl Proxy for Static {
    fn call(&self, request: Box<Request>) -> BoxFuture<'_, Result<Answer, CallError>> {
        let called = self.next.call(request);
        called.map(|result| self.add(result)).boxed()
    }
}

/// A value of the configuration: all numbers in it are floating to KrakenD, and `1.0` comes out as `1`.
pub fn as_go_reads(value: &Value) -> Json {
    match value {
        Value::Number(number) => {
            let number = number.as_f64().unwrap_or_default();
            let size = number.abs();
            let text = match size == 0.0 || (1e-6..1e21).contains(&size) {
                true => number.to_string(),
                false => format!("{number:e}")
                    .replace('e', "e+")
                    .replace("e+-", "e-"),
            };
            Json::Float(text.into())
        }
        Value::Array(items) => Json::Array(items.iter().map(as_go_reads).collect()),
        Value::Object(members) => {
            let members = members.iter();
            let members = members.map(|(name, value)| (name.as_str().into(), as_go_reads(value)));
            Json::Object(members.collect())
        }
        other => Json::of(other),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn numbers_are_written_as_go_writes_floating_ones() {
        for (value, written) in [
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
            assert_eq!(as_go_reads(&value).to_bytes(), written);
        }
    }

    #[test]
    fn each_strategy_has_its_answers() {
        let partial = || {
            let mut answer = Answer::of(Json::empty_object());
            answer.is_complete = false;
            answer
        };
        let errored = || {
            let mut answer = partial();
            answer.errors.push(CallError::Timeout);
            answer
        };
        let results = [
            Ok(Answer::of(Json::empty_object())),
            Ok(partial()),
            Ok(errored()),
            Err(CallError::Timeout),
        ];
        for (when, expected) in [
            (When::Always, [true, true, true, true]),
            (When::Success, [true, true, false, false]),
            (When::Errored, [false, false, true, true]),
            (When::Complete, [true, false, false, false]),
            (When::Incomplete, [false, true, true, true]),
        ] {
            assert_eq!(
                results.each_ref().map(|it| when.fits(it)),
                expected,
                "{when:?}"
            );
        }
    }
}
