//! `qos/circuit-breaker`: a backend that fails is left alone for a while.
//!
//! The states are those of sony/gobreaker. Closed: everything passes, and failures in a row are counted. Open: nothing passes until
//! the timeout is over. Half-open: one request passes, and its end decides.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::StatusCode;
use serde_json::Value;

use super::{Log, Notes, OptionNames, Place};
use crate::engine::{Answer, AttemptProgress, CallError, NextProxy, Proxy, Refusal, Request};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq)]
struct Options {
    /// How often failures are forgotten while it is closed; `None` for never.
    interval: Option<Duration>,
    timeout: Duration,
    max_errors: u64,
    /// Where its changes are told.
    name: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Closed,
    Open,
    HalfOpen,
}

/// What one request did to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Success,
    Failure,
    /// The client went away or stalled, the gateway's own limits rejected the request, or another host gets it: that says nothing about the backend.
    Abandoned,
}

/// Decides, and knows no clock.
#[derive(Debug)]
struct Breaker {
    state: State,
    /// Results of requests that began before the last change count no more.
    generation: u64,
    since: Instant,
    failures: u64,
    /// The one request of the half-open state is on its way.
    is_trying: bool,
}

struct Layer {
    options: Options,
    breaker: Arc<Mutex<Breaker>>,
    log: Arc<Log>,
    next: NextProxy,
}

pub fn check(options: &Value, notes: &mut Notes) {
    read(options, notes);
}

pub fn wrap(options: &Value, next: NextProxy, place: &Place<'_>) -> Result<NextProxy, String> {
    let mut notes = Notes::default();
    let options = read(options, &mut notes);
    notes.refused()?;
    let Some(options) = options else {
        return Ok(next);
    };
    // Any change of the endpoint may be the fix, which must not find the breaker open.
    let settings = (place.endpoint, &place.service.transport);
    let breaker = (place.states).take(settings, || Mutex::new(Breaker::new(Instant::now())));
    Ok(Arc::new(Layer {
        options,
        breaker,
        log: place.log.clone(),
        next,
    }))
}

/// `None` where KrakenD has no breaker either.
fn read(options: &Value, notes: &mut Notes) -> Option<Options> {
    let names = OptionNames {
        known: &[
            "interval",
            "log_status_change",
            "max_errors",
            "name",
            "timeout",
        ],
        restricting: &["max_errors"],
    };
    notes.unknown_options(options, &names);
    let mut number = |name: &str| {
        let value = options.get(name).filter(|value| !value.is_null());
        let number = value.map_or(Some(0.0), Value::as_f64);
        if number.is_none_or(|number| number < 0.0) {
            let message = format!(
                "{name} must be a number of at least 0, without a unit; KrakenD ignores anything else"
            );
            notes.ignored(format!("/{name}"), message);
        }
        number.unwrap_or_default() as u64
    };
    let (interval, timeout) = (number("interval"), number("timeout"));
    let max_errors = number("max_errors");
    if options["max_errors"]
        .as_f64()
        .is_some_and(|errors| errors <= -1.0)
    {
        // KrakenD makes an unsigned number of it, which no backend reaches.
        notes.mark_last_as_unprotected();
        return None;
    }
    let flag = |name| options.get(name).and_then(Value::as_bool) == Some(true);
    let name = options.get("name").and_then(Value::as_str);
    let tells = flag("log_status_change");
    if interval == 0 && timeout == 0 && max_errors == 0 && name.is_none_or(str::is_empty) && !tells
    {
        notes.ignored("", "there are no usable options, so KrakenD has no circuit breaker here; set max_errors, interval and timeout");
        if options
            .as_object()
            .is_none_or(|members| !members.is_empty())
        {
            notes.mark_last_as_unprotected();
        }
        return None;
    }
    Some(Options {
        interval: (interval > 0).then(|| Duration::from_secs(interval)),
        timeout: match timeout {
            0 => DEFAULT_TIMEOUT,
            seconds => Duration::from_secs(seconds),
        },
        max_errors,
        name: tells.then(|| name.unwrap_or_default().to_owned()),
    })
}

impl Breaker {
    fn new(now: Instant) -> Self {
        Breaker {
            state: State::Closed,
            generation: 0,
            since: now,
            failures: 0,
            is_trying: false,
        }
    }

    /// Lets a request pass, with the generation that its end belongs to, or says why not.
    fn begin(&mut self, options: &Options, now: Instant) -> Result<u64, &'static str> {
        self.pass_time(options, now);
        match self.state {
            State::Closed => {}
            State::Open => return Err("circuit breaker is open"),
            State::HalfOpen if self.is_trying => return Err("too many requests"),
            State::HalfOpen => self.is_trying = true,
        }
        Ok(self.generation)
    }

    fn end(&mut self, generation: u64, end: End, options: &Options, now: Instant) {
        self.pass_time(options, now);
        if generation != self.generation {
            return;
        }
        match (self.state, end) {
            (_, End::Abandoned) => self.is_trying = false,
            (State::HalfOpen, End::Success) => self.change(State::Closed, now),
            (State::HalfOpen, End::Failure) => self.change(State::Open, now),
            (_, End::Success) => self.failures = 0,
            (_, End::Failure) => {
                self.failures += 1;
                if self.failures > options.max_errors {
                    self.change(State::Open, now);
                }
            }
        }
    }

    fn pass_time(&mut self, options: &Options, now: Instant) {
        let passed = now.saturating_duration_since(self.since);
        match self.state {
            State::Closed if options.interval.is_some_and(|it| passed > it) => {
                self.change(State::Closed, now);
            }
            State::Open if passed > options.timeout => self.change(State::HalfOpen, now),
            _ => {}
        }
    }

    fn change(&mut self, state: State, now: Instant) {
        *self = Breaker {
            state,
            generation: self.generation + 1,
            ..Breaker::new(now)
        };
    }
}

impl Layer {
    /// Asks the breaker something, and tells how that changed it.
    fn ask<T>(&self, ask: impl FnOnce(&mut Breaker, &Options, Instant) -> T) -> T {
        let mut breaker = self.breaker.lock().unwrap_or_else(PoisonError::into_inner);
        let before = breaker.state;
        let answer = ask(&mut breaker, &self.options, Instant::now());
        let after = breaker.state;
        drop(breaker);
        if let Some(name) = self.options.name.as_ref().filter(|_| before != after) {
            let (before, after) = (before.name(), after.name());
            self.log.warning(format_args!(
                "[CB] Circuit breaker named '{name}' went from '{before}' to '{after}'"
            ));
        }
        answer
    }

    async fn pass(&self, request: Box<Request>) -> Result<Answer, CallError> {
        let begun = self.ask(|breaker, options, now| breaker.begin(options, now));
        let generation = begun.map_err(|why| {
            let refusal = Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, why);
            CallError::Refused(Box::new(refusal))
        })?;
        let request = AttemptProgress::track_upload(request);
        let mut trial = Trial {
            layer: self,
            generation,
            deadline: request.deadline,
            progress: request.progress.clone(),
            end: None,
        };
        let result = self.next.call(request).await;
        trial.end = Some(match &result {
            Ok(_) => End::Success,
            Err(error) if error.limit_status().is_some() => End::Abandoned,
            // One dead host must not open the breaker for the healthy ones.
            Err(_)
                if trial
                    .progress
                    .as_ref()
                    .is_some_and(|it| it.will_be_retried()) =>
            {
                End::Abandoned
            }
            Err(_) => End::Failure,
        });
        result
    }
}

impl Proxy for Layer {
    fn call(&self, request: Box<Request>) -> BoxFuture<'_, Result<Answer, CallError>> {
        self.pass(request).boxed()
    }
}

/// A request on its way, which may be dropped there.
struct Trial<'l> {
    layer: &'l Layer,
    generation: u64,
    deadline: tokio::time::Instant,
    progress: Option<AttemptProgress>,
    end: Option<End>,
}

impl Drop for Trial<'_> {
    fn drop(&mut self) {
        let is_late = tokio::time::Instant::now() >= self.deadline;
        let is_uploading = self
            .progress
            .as_ref()
            .is_some_and(|it| it.is_held_by_client());
        let end = match self.end {
            None | Some(End::Failure) if is_late && is_uploading => End::Abandoned,
            None if is_late => End::Failure,
            end => end.unwrap_or(End::Abandoned),
        };
        let generation = self.generation;
        self.layer
            .ask(|breaker, options, now| breaker.end(generation, end, options, now));
    }
}

impl State {
    fn name(self) -> &'static str {
        match self {
            State::Closed => "closed",
            State::Open => "open",
            State::HalfOpen => "half-open",
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use End::{Abandoned, Failure, Success};

    fn breaker(options: Value) -> (Options, Breaker, Instant) {
        let options = read(&options, &mut Notes::default()).expect("a breaker");
        let start = Instant::now();
        (options, Breaker::new(start), start)
    }

    #[test]
    fn a_breaker_opens_tries_once_and_closes_as_gobreaker_does() {
        let (options, mut breaker, start) =
            breaker(json!({"interval": 60, "timeout": 10, "max_errors": 1}));
        let mut at = |second: u64, end: End| {
            let now = start + Duration::from_secs(second);
            let generation = breaker.begin(&options, now)?;
            breaker.end(generation, end, &options, now);
            Ok::<_, &str>(breaker.state)
        };
        let open = Err("circuit breaker is open");
        assert_eq!(at(1, Failure), Ok(State::Closed));
        // One good answer forgives all failures, and so does the interval; who goes away is no failure.
        assert_eq!(at(2, Success), Ok(State::Closed));
        assert_eq!(at(3, Failure), Ok(State::Closed));
        assert_eq!(at(4, Abandoned), Ok(State::Closed));
        assert_eq!(at(61, Failure), Ok(State::Closed));
        assert_eq!(at(62, Failure), Ok(State::Open));
        assert_eq!(at(72, Success), open);
        assert_eq!(at(73, Failure), Ok(State::Open));
        assert_eq!(at(83, Success), open);
        assert_eq!(at(84, Abandoned), Ok(State::HalfOpen));
        assert_eq!(at(84, Success), Ok(State::Closed));
    }

    #[test]
    fn one_request_is_tried_at_a_time_and_late_ends_count_no_more() {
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
        assert_eq!(breaker.state, State::Closed);
    }

    #[test]
    fn options_without_effect_in_krakend_give_no_breaker_and_a_warning() {
        for options in [
            json!({}),
            json!([]),
            json!({"timeout": "10s"}),
            json!({"max_errors": -1}),
        ] {
            let mut notes = Notes::default();
            assert!(read(&options, &mut notes).is_none(), "{options}");
            assert!(
                notes.refused().is_ok() && !notes.found.is_empty(),
                "{options}"
            );
        }
    }
}
