//! `qos/circuit-breaker`: stops calling a failing backend for a while.
//!
//! The states are those of sony/gobreaker. Closed: all requests pass, and consecutive failures are counted. Open: no request
//! passes until the timeout has elapsed. Half-open: one probe request passes, and its outcome decides the next state.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::StatusCode;
use parking_lot::Mutex;
use serde_json::Value;

use crate::config::feature_schemas::CIRCUIT_BREAKER;
use crate::exchange::retryable_request::track_upload;
use crate::exchange::{NextProxy, Proxy, ProxyRequest, ProxyResponse};
use crate::features::{BuildContext, Diagnostics, GatewayLog, LayerBuildError, OptionNames};
use crate::monitoring::samples::FailureKind;
use crate::upstream::client::attempt::AttemptProgress;
use crate::upstream::client::{BackendCallError, RejectionError};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq)]
struct CircuitBreakerOptions {
    /// How often the failure count is reset while the breaker is closed; `None` for never.
    interval: Option<Duration>,
    timeout: Duration,
    max_errors: u64,
    /// The name under which state changes are logged, or `None` if they are not logged.
    name: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CircuitState {
    Closed,
    Open,
    HalfOpen,
}

/// How one request counts for the breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CallOutcome {
    Success,
    Failure,
    /// The client disconnected or stalled, the gateway's own limits rejected the request, or it will be retried on another host.
    /// None of these reflects the backend's health.
    Abandoned,
}

/// The breaker's state machine. It reads no clock: callers pass in the time.
#[derive(Debug)]
struct CircuitBreaker {
    state: CircuitState,
    /// Incremented on each transition, so that the outcomes of requests that began earlier are ignored.
    generation: u64,
    since: Instant,
    failures: u64,
    /// Whether the single probe request of the half-open state is in flight.
    is_probing: bool,
}

struct CircuitBreakerLayer {
    options: CircuitBreakerOptions,
    breaker: Arc<Mutex<CircuitBreaker>>,
    log: Arc<GatewayLog>,
    next: NextProxy,
}

pub fn check(options: &Value, diagnostics: &mut Diagnostics) {
    parse_options(options, diagnostics);
}

pub fn wrap(
    options: &Value,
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
    Ok(Arc::new(CircuitBreakerLayer {
        options,
        breaker,
        log: context.log.clone(),
        next,
    }))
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

impl CircuitBreaker {
    fn new(now: Instant) -> Self {
        CircuitBreaker {
            state: CircuitState::Closed,
            generation: 0,
            since: now,
            failures: 0,
            is_probing: false,
        }
    }

    /// Admits a request and returns the generation under which to record its outcome, or returns the reason for rejecting it.
    fn begin(
        &mut self,
        options: &CircuitBreakerOptions,
        now: Instant,
    ) -> Result<u64, &'static str> {
        self.advance_time(options, now);
        match self.state {
            CircuitState::Closed => {}
            CircuitState::Open => return Err("circuit breaker is open"),
            CircuitState::HalfOpen if self.is_probing => return Err("too many requests"),
            CircuitState::HalfOpen => self.is_probing = true,
        }
        Ok(self.generation)
    }

    fn end(
        &mut self,
        generation: u64,
        end: CallOutcome,
        options: &CircuitBreakerOptions,
        now: Instant,
    ) {
        self.advance_time(options, now);
        if generation != self.generation {
            return;
        }
        match (self.state, end) {
            (_, CallOutcome::Abandoned) => self.is_probing = false,
            (CircuitState::HalfOpen, CallOutcome::Success) => {
                self.transition(CircuitState::Closed, now)
            }
            (CircuitState::HalfOpen, CallOutcome::Failure) => {
                self.transition(CircuitState::Open, now)
            }
            (_, CallOutcome::Success) => self.failures = 0,
            (_, CallOutcome::Failure) => {
                self.failures += 1;
                if self.failures > options.max_errors {
                    self.transition(CircuitState::Open, now);
                }
            }
        }
    }

    fn advance_time(&mut self, options: &CircuitBreakerOptions, now: Instant) {
        let elapsed = now.saturating_duration_since(self.since);
        match self.state {
            CircuitState::Closed if options.interval.is_some_and(|it| elapsed > it) => {
                self.transition(CircuitState::Closed, now);
            }
            CircuitState::Open if elapsed > options.timeout => {
                self.transition(CircuitState::HalfOpen, now)
            }
            _ => {}
        }
    }

    fn transition(&mut self, state: CircuitState, now: Instant) {
        *self = CircuitBreaker {
            state,
            generation: self.generation + 1,
            ..CircuitBreaker::new(now)
        };
    }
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
            BackendCallError::Rejected(Box::new(rejection))
        })?;
        let request = track_upload(request);
        let mut guard = BreakerCallGuard {
            layer: self,
            generation,
            deadline: request.deadline,
            progress: request.progress.clone(),
            outcome: None,
        };
        let result = self.next.call(request).await;
        guard.outcome = Some(match &result {
            Ok(_) => CallOutcome::Success,
            Err(error) if error.limit_status().is_some() => CallOutcome::Abandoned,
            // One dead host must not open the breaker for the healthy ones.
            Err(_)
                if guard
                    .progress
                    .as_ref()
                    .is_some_and(|it| it.will_be_retried()) =>
            {
                CallOutcome::Abandoned
            }
            Err(_) => CallOutcome::Failure,
        });
        result
    }
}

impl Proxy for CircuitBreakerLayer {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        self.handle(request).boxed()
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

impl CircuitState {
    fn name(self) -> &'static str {
        match self {
            CircuitState::Closed => "closed",
            CircuitState::Open => "open",
            CircuitState::HalfOpen => "half-open",
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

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
