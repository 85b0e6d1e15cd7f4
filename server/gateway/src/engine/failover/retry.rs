//! The hosts that one request has tried, and whether it may try another.

use tokio::time::Instant;

use super::{HostPool, PeakResponseTime, Target, TargetList};
use crate::upstream::client::attempt::{
    AttemptProgress, AttemptStage, HostFailure, RetryConditions,
};

/// The attempts of one request.
pub struct RetryState<'p> {
    pool: &'p HostPool,
    hosts: &'p TargetList,
    response_time: &'p PeakResponseTime,
    deadline: Instant,
    /// Whether the request may be sent again after a host has received it.
    is_repeatable: bool,
    has_budget: bool,
    /// The next retry is already taken from the budget.
    is_retry_reserved: bool,
    attempt_began: Instant,
    /// The attempt at the last host of `tried`, until it has a result.
    in_flight: Option<AttemptProgress>,
    tried: Vec<Target<'p>>,
    /// Failures that the request itself may have caused. They count against their hosts once another host has served the request.
    suspects: Vec<(Target<'p>, HostFailure)>,
}

impl<'p> RetryState<'p> {
    pub fn new(
        pool: &'p HostPool,
        hosts: &'p TargetList,
        response_time: &'p PeakResponseTime,
        deadline: Instant,
        is_repeatable: bool,
    ) -> Self {
        Self {
            pool,
            hosts,
            response_time,
            in_flight: None,
            deadline,
            is_repeatable,
            has_budget: pool.deposit(),
            is_retry_reserved: false,
            attempt_began: Instant::now(),
            tried: Vec::new(),
            suspects: Vec::new(),
        }
    }

    fn has_retries(&self) -> bool {
        self.tried.len() <= self.pool.options.retries
    }

    /// Returns the attempt's progress and deadline. The last possible attempt gets all of the request's time.
    pub fn begin_attempt(&mut self, host: Target<'p>) -> (AttemptProgress, Instant) {
        self.tried.push(host);
        self.attempt_began = Instant::now();
        let options = &self.pool.options;
        let if_unsent =
            self.has_retries() && self.pool.choose(self.hosts, &self.tried, 0).is_some();
        let if_sent = if_unsent && self.is_repeatable && self.has_budget;
        let progress = AttemptProgress::new(RetryConditions {
            if_unsent,
            if_sent,
            statuses: options.failure_statuses.clone(),
        });
        self.in_flight = Some(progress.clone());
        let timeout = options
            .attempt_timeout
            .filter(|_| if_unsent && self.is_repeatable);
        let deadline = timeout.map_or(self.deadline, |it| {
            self.deadline.min(self.attempt_began + it)
        });
        (progress, deadline)
    }

    /// Called when an attempt's deadline expires. Returns a later deadline unless a retry on another host is certain, because
    /// giving up would only fail the request sooner.
    pub fn extend_attempt(&mut self) -> Option<Instant> {
        let (now, timeout) = (Instant::now(), self.pool.options.attempt_timeout?);
        let (attempt, host) = (self.in_flight.as_ref()?, *self.tried.last()?);
        if now >= self.deadline {
            return None;
        }
        self.is_retry_reserved = attempt.stage() != AttemptStage::NotStarted
            && !attempt.is_unsafe()
            && self.pool.withdraw(host, HostFailure::Timeout);
        (!self.is_retry_reserved).then(|| self.deadline.min(now + timeout))
    }

    /// Ends the request after an attempt in which the host did not fail.
    pub fn finish(mut self, host: Target<'_>) {
        if let Some(AttemptStage::Responded(_)) = self.in_flight.take().map(|it| it.stage()) {
            self.pool.record_success(host, self.attempt_began);
            self.response_time.record(self.attempt_began.elapsed());
        }
        for (suspect, failure) in &self.suspects {
            self.pool.record_failure(*suspect, *failure, self.hosts);
        }
    }

    /// Records a failure, and returns the host for the next attempt if one is safe and within the budget.
    pub fn next_host(
        &mut self,
        failed: Target<'p>,
        failure: HostFailure,
        has_whole_body: bool,
    ) -> Option<Target<'p>> {
        let pool = self.pool;
        self.is_repeatable &= !self.in_flight.take().is_some_and(|it| it.is_unsafe());
        if failure.may_be_overload() {
            self.suspects.push((failed, failure));
        } else {
            pool.record_failure(failed, failure, self.hosts);
        }
        let is_unsent = failure == HostFailure::Unreachable && has_whole_body;
        let is_retryable = self.has_retries()
            && (self.is_repeatable || is_unsent)
            && Instant::now() < self.deadline;
        let next = pool.choose(self.hosts, &self.tried, rand::random::<u32>() as usize);
        let is_reserved = std::mem::take(&mut self.is_retry_reserved);
        let next = next.filter(|_| is_retryable && (is_reserved || pool.withdraw(failed, failure)));
        // Count the failure against the host only if it is the sole suspect. If several hosts failed, the request is the likely
        // cause.
        if let (None, [(suspect, failure)]) = (&next, &self.suspects[..]) {
            pool.record_failure(*suspect, *failure, self.hosts);
        }
        next
    }
}

/// Records a timeout if the request is cancelled while its response is overdue. Clients often give up before the endpoint's
/// timeout, so a host that hangs would otherwise never be ejected.
impl Drop for RetryState<'_> {
    fn drop(&mut self) {
        // If an earlier host has failed this request too, the request is the likely cause.
        if let (Some(attempt), Some(host), []) =
            (&self.in_flight, self.tried.last(), &self.suspects[..])
            && attempt.is_waiting_for_host()
            && self.response_time.is_overdue(self.attempt_began.elapsed())
        {
            self.pool
                .record_failure(*host, HostFailure::Timeout, self.hosts);
        }
    }
}
