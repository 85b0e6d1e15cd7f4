//! `qos/circuit-breaker` stops calling a failing backend for a while. With `qos/circuit-breaker/http`, the statuses of its
//! responses decide, also with `no-op`.

mod abandoned_call;
mod state;

use std::sync::Arc;
use std::time::{Duration, Instant};

use self::abandoned_call::SharedBreakerLayer;
use self::state::{CallOutcome, CircuitBreaker, CircuitBreakerOptions};
use http::StatusCode;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::Semaphore;

use crate::config::feature_schemas::CIRCUIT_BREAKER;
use crate::exchange::{NextProxy, ProxyRequest, ProxyResponse};
use crate::features::{
    BuildContext, Diagnostics, GatewayLog, LayerBuildError, OptionNames, OptionReader,
};
use crate::monitoring::samples::FailureKind;
use crate::upstream::client::attempt::{AttemptProgress, AttemptStage};
use crate::upstream::client::{BackendCallError, RejectionError};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
const MAX_ABANDONED_CALLS: u64 = 100;
const VALID_STATUSES: &str = "valid_status_codes";

struct CircuitBreakerLayer {
    options: CircuitBreakerOptions,
    breaker: Arc<Mutex<CircuitBreaker>>,
    /// `None` if the result of a call decides, and not its status.
    valid_statuses: Option<Vec<u16>>,
    /// Bounds the calls that go on without their clients.
    abandoned_calls: Arc<Semaphore>,
    log: Arc<GatewayLog>,
    next: NextProxy,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    parse_options(options, diagnostics);
}

pub fn check_http(options: &Value, diagnostics: &mut Diagnostics) {
    parse_valid_statuses(options, diagnostics);
    parse_options(&without_valid_statuses(options), diagnostics);
}

pub fn wrap(
    options: &Value,
    next: NextProxy,
    context: &BuildContext<'_>,
) -> Result<NextProxy, LayerBuildError> {
    build(options, None, next, context)
}

pub fn wrap_http(
    options: &Value,
    next: NextProxy,
    context: &BuildContext<'_>,
) -> Result<NextProxy, LayerBuildError> {
    let statuses = Diagnostics::require(|diagnostics| parse_valid_statuses(options, diagnostics))?;
    build(
        &without_valid_statuses(options),
        Some(statuses),
        next,
        context,
    )
}

fn parse_valid_statuses(options: &Value, diagnostics: &mut Diagnostics) -> Option<Vec<u16>> {
    let status = |value: &Value| StatusCode::from_u16(value.as_u64()?.try_into().ok()?).ok();
    let expected = "an array of the statuses that are no errors, such as [200, 201, 404]";
    OptionReader::new(options, diagnostics).require(VALID_STATUSES, expected, |value| {
        let listed = value.as_array().filter(|listed| !listed.is_empty())?;
        listed
            .iter()
            .map(|value| Some(status(value)?.as_u16()))
            .collect()
    })
}

fn without_valid_statuses(options: &Value) -> Value {
    let mut options = options.clone();
    if let Some(members) = options.as_object_mut() {
        members.remove(VALID_STATUSES);
    }
    options
}

fn build(
    options: &Value,
    valid_statuses: Option<Vec<u16>>,
    next: NextProxy,
    context: &BuildContext<'_>,
) -> Result<NextProxy, LayerBuildError> {
    let mut diagnostics = Diagnostics::default();
    let options = parse_options(options, &mut diagnostics);
    diagnostics.ensure_no_errors()?;
    let Some(options) = options else {
        return Ok(next);
    };
    // Any change to the endpoint resets the breaker, because that change may be the fix for the failures.
    let settings = (context.endpoint, &context.service.transport);
    let breaker = (context.states)
        .reuse_or_create(settings, || Mutex::new(CircuitBreaker::new(Instant::now())));
    let max_abandoned = options
        .max_errors
        .saturating_add(1)
        .min(MAX_ABANDONED_CALLS);
    Ok(Arc::new(SharedBreakerLayer(Arc::new(
        CircuitBreakerLayer {
            abandoned_calls: Arc::new(Semaphore::new(max_abandoned as usize)),
            options,
            breaker,
            valid_statuses,
            log: context.log.clone(),
            next,
        },
    ))))
}

/// Returns `None` if KrakenD has no effective breaker with these options either.
fn parse_options(options: &Value, diagnostics: &mut Diagnostics) -> Option<CircuitBreakerOptions> {
    let names = OptionNames {
        known: &Vec::from_iter(CIRCUIT_BREAKER.names()),
        restricting: &["max_errors"],
    };
    diagnostics.unknown_options(options, &names);
    let mut number = |name: &str| {
        let value = options.get(name).filter(|value| !value.is_null());
        let number = value.map_or(Some(0.0), Value::as_f64);
        if number.is_none_or(|number| number < 0.0) {
            let message = format!(
                "{name} must be a number of at least 0, without a unit; KrakenD ignores anything else"
            );
            diagnostics.ignored(format!("/{name}"), message);
        }
        number.unwrap_or_default() as u64
    };
    let (interval, timeout) = (number("interval"), number("timeout"));
    let max_errors = number("max_errors");
    if options["max_errors"]
        .as_f64()
        .is_some_and(|errors| errors <= -1.0)
    {
        // KrakenD casts the negative value to an unsigned one, which is too large ever to be reached.
        diagnostics.mark_last_as_unprotected();
        return None;
    }
    let flag = |name| options.get(name).and_then(Value::as_bool) == Some(true);
    let name = options.get("name").and_then(Value::as_str);
    let logs_changes = flag("log_status_change");
    if interval == 0
        && timeout == 0
        && max_errors == 0
        && name.is_none_or(str::is_empty)
        && !logs_changes
    {
        diagnostics.ignored("", "there are no usable options, so KrakenD has no circuit breaker here; set max_errors, interval and timeout");
        if options
            .as_object()
            .is_none_or(|members| !members.is_empty())
        {
            diagnostics.mark_last_as_unprotected();
        }
        return None;
    }
    Some(CircuitBreakerOptions {
        interval: (interval > 0).then(|| Duration::from_secs(interval)),
        timeout: match timeout {
            0 => DEFAULT_TIMEOUT,
            seconds => Duration::from_secs(seconds),
        },
        max_errors,
        name: logs_changes.then(|| name.unwrap_or_default().to_owned()),
    })
}

impl CircuitBreakerLayer {
    /// Runs a closure on the locked breaker, and logs any resulting state change.
    fn update<T>(
        &self,
        update: impl FnOnce(&mut CircuitBreaker, &CircuitBreakerOptions, Instant) -> T,
    ) -> T {
        let mut breaker = self.breaker.lock();
        let before = breaker.state;
        let result = update(&mut breaker, &self.options, Instant::now());
        let after = breaker.state;
        drop(breaker);
        if let Some(name) = self.options.name.as_ref().filter(|_| before != after) {
            let (before, after) = (before.name(), after.name());
            self.log.warning(format_args!(
                "[CB] Circuit breaker named '{name}' went from '{before}' to '{after}'"
            ));
        }
        result
    }

    async fn handle(&self, request: Box<ProxyRequest>) -> Result<ProxyResponse, BackendCallError> {
        let admitted = self.update(|breaker, options, now| breaker.begin(options, now));
        let generation = admitted.map_err(|reason| {
            let mut rejection = RejectionError::new(StatusCode::INTERNAL_SERVER_ERROR, reason);
            rejection.failure = FailureKind::BreakerOpen;
            rejection.is_withheld = true;
            BackendCallError::Rejected(Box::new(rejection))
        })?;
        let mut guard = BreakerCallGuard {
            layer: self,
            generation,
            deadline: request.deadline,
            progress: request.progress.clone(),
            outcome: None,
        };
        let result = self.next.call(request).await;
        guard.outcome = Some(self.classify(&result, guard.progress.as_ref()));
        result
    }

    fn classify(
        &self,
        result: &Result<ProxyResponse, BackendCallError>,
        progress: Option<&AttemptProgress>,
    ) -> CallOutcome {
        let stage = progress.map(AttemptProgress::stage);
        let is_success = match (result, &self.valid_statuses, stage) {
            (Err(error), ..) if error.limit_status().is_some() => return CallOutcome::Abandoned,
            (Err(BackendCallError::Rejected(rejection)), ..)
                if rejection.failure == FailureKind::ConcurrencyLimit =>
            {
                return CallOutcome::Abandoned;
            }
            (_, Some(valid), Some(AttemptStage::Responded(status))) => {
                valid.contains(&status) || status == StatusCode::SWITCHING_PROTOCOLS
            }
            _ => result.is_ok(),
        };
        if is_success {
            return CallOutcome::Success;
        }
        // One dead host must not open the breaker for the healthy ones.
        if progress.is_some_and(AttemptProgress::will_be_retried) {
            return CallOutcome::Abandoned;
        }
        CallOutcome::Failure
    }
}

/// Records the outcome of an in-flight request when dropped, so that cancelled requests are handled too.
struct BreakerCallGuard<'l> {
    layer: &'l CircuitBreakerLayer,
    generation: u64,
    deadline: tokio::time::Instant,
    progress: Option<AttemptProgress>,
    outcome: Option<CallOutcome>,
}

impl Drop for BreakerCallGuard<'_> {
    fn drop(&mut self) {
        let is_past_deadline = tokio::time::Instant::now() >= self.deadline;
        let is_uploading = self
            .progress
            .as_ref()
            .is_some_and(|it| it.is_blocked_on_client());
        let outcome = match self.outcome {
            None | Some(CallOutcome::Failure) if is_past_deadline && is_uploading => {
                CallOutcome::Abandoned
            }
            None if is_past_deadline => CallOutcome::Failure,
            outcome => outcome.unwrap_or(CallOutcome::Abandoned),
        };
        let generation = self.generation;
        self.layer
            .update(|breaker, options, now| breaker.end(generation, outcome, options, now));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::state::CircuitState;
    use super::*;
    use CallOutcome::{Abandoned, Failure, Success};

    fn breaker(options: Value) -> (CircuitBreakerOptions, CircuitBreaker, Instant) {
        let options = parse_options(&options, &mut Diagnostics::default()).expect("a breaker");
        let start = Instant::now();
        (options, CircuitBreaker::new(start), start)
    }

    #[test]
    fn a_breaker_opens_tries_once_and_closes_as_gobreaker_does() {
        let (options, mut breaker, start) =
            breaker(json!({"interval": 60, "timeout": 10, "max_errors": 1}));
        let mut call_at = |second: u64, outcome: CallOutcome| {
            let now = start + Duration::from_secs(second);
            let generation = breaker.begin(&options, now)?;
            breaker.end(generation, outcome, &options, now);
            Ok::<_, &str>(breaker.state)
        };
        let open = Err("circuit breaker is open");
        assert_eq!(call_at(1, Failure), Ok(CircuitState::Closed));
        // One success resets the failure count, and so does the interval. An abandoned request is not a failure.
        assert_eq!(call_at(2, Success), Ok(CircuitState::Closed));
        assert_eq!(call_at(3, Failure), Ok(CircuitState::Closed));
        assert_eq!(call_at(4, Abandoned), Ok(CircuitState::Closed));
        assert_eq!(call_at(61, Failure), Ok(CircuitState::Closed));
        assert_eq!(call_at(62, Failure), Ok(CircuitState::Open));
        assert_eq!(call_at(72, Success), open);
        assert_eq!(call_at(73, Failure), Ok(CircuitState::Open));
        assert_eq!(call_at(83, Success), open);
        assert_eq!(call_at(84, Abandoned), Ok(CircuitState::HalfOpen));
        assert_eq!(call_at(84, Success), Ok(CircuitState::Closed));
    }

    #[test]
    fn one_probe_runs_at_a_time_and_stale_outcomes_are_ignored() {
        let (options, mut breaker, start) = breaker(json!({"max_errors": 0, "timeout": 1}));
        let late = breaker.begin(&options, start).expect("it is closed");
        let first = breaker.begin(&options, start).expect("it is closed");
        breaker.end(first, Failure, &options, start);
        let then = start + Duration::from_secs(2);
        let trial = breaker.begin(&options, then).expect("the trial");
        assert_eq!(breaker.begin(&options, then), Err("too many requests"));
        breaker.end(late, Success, &options, then);
        assert_eq!(breaker.begin(&options, then), Err("too many requests"));
        breaker.end(trial, Success, &options, then);
        assert_eq!(breaker.state, CircuitState::Closed);
    }

    #[test]
    fn a_probe_that_stalls_is_followed_by_another_after_the_timeout() {
        let (options, mut breaker, start) = breaker(json!({"max_errors": 0, "timeout": 1}));
        let first = breaker.begin(&options, start).expect("it is closed");
        breaker.end(first, Failure, &options, start);
        let second = |count| start + Duration::from_secs(count);
        breaker
            .begin(&options, second(2))
            .expect("the probe that stalls");
        let next = breaker.begin(&options, second(4)).expect("another probe");
        breaker.end(next, Success, &options, second(4));
        assert_eq!(breaker.state, CircuitState::Closed);
    }

    #[test]
    fn options_without_effect_in_krakend_give_no_breaker_and_a_warning() {
        for options in [
            json!({}),
            json!([]),
            json!({"timeout": "10s"}),
            json!({"max_errors": -1}),
        ] {
            let mut diagnostics = Diagnostics::default();
            assert!(
                parse_options(&options, &mut diagnostics).is_none(),
                "{options}"
            );
            assert!(
                diagnostics.ensure_no_errors().is_ok() && !diagnostics.entries.is_empty(),
                "{options}"
            );
        }
    }
}
