//! A circuit breaker's state machine.
//!
//! The states are those of sony/gobreaker. Closed: all requests pass, and consecutive failures are counted. Open: no request
//! passes until the timeout has elapsed. Half-open: one probe request passes, and its outcome decides the next state.

use std::time::{Duration, Instant};

#[derive(Clone, Debug, PartialEq)]
pub struct CircuitBreakerOptions {
    /// How often the failure count is reset while the breaker is closed; `None` for never.
    pub interval: Option<Duration>,
    pub timeout: Duration,
    pub max_errors: u64,
    /// The name under which state changes are logged, or `None` if they are not logged.
    pub name: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CircuitState {
    Closed,
    Open,
    HalfOpen,
}

/// How one request counts for the breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallOutcome {
    Success,
    Failure,
    /// The client left early or stalled, the gateway's own limits rejected the request, or it will be retried on another host.
    /// None of these reflects the backend's health.
    Abandoned,
}

/// The breaker's state machine. It reads no clock: callers pass in the time.
#[derive(Debug)]
pub struct CircuitBreaker {
    pub state: CircuitState,
    /// Incremented on each transition, so that the outcomes of requests that began earlier are ignored.
    generation: u64,
    since: Instant,
    failures: u64,
    /// When the latest probe request of the half-open state began, while it is in flight.
    probing_since: Option<Instant>,
}

impl CircuitBreaker {
    pub fn new(now: Instant) -> Self {
        CircuitBreaker {
            state: CircuitState::Closed,
            generation: 0,
            since: now,
            failures: 0,
            probing_since: None,
        }
    }

    /// Admits a request and returns the generation under which to record its outcome, or returns the reason for rejecting it.
    pub fn begin(
        &mut self,
        options: &CircuitBreakerOptions,
        now: Instant,
    ) -> Result<u64, &'static str> {
        self.advance_time(options, now);
        match self.state {
            CircuitState::Closed => {}
            CircuitState::Open => return Err("circuit breaker is open"),
            CircuitState::HalfOpen => {
                // A probe may be an upload that stalls, so it blocks the next one only for a timeout.
                let is_recent = |since| now.saturating_duration_since(since) <= options.timeout;
                if self.probing_since.is_some_and(is_recent) {
                    return Err("too many requests");
                }
                self.probing_since = Some(now);
            }
        }
        Ok(self.generation)
    }

    pub fn end(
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
            (_, CallOutcome::Abandoned) => self.probing_since = None,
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

impl CircuitState {
    pub fn name(self) -> &'static str {
        match self {
            CircuitState::Closed => "closed",
            CircuitState::Open => "open",
            CircuitState::HalfOpen => "half-open",
        }
    }
}
