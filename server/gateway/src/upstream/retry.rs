//! The hosts that one request has tried, and whether it may try another.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::balancer::{Balancer, BalancingStrategy, Exclusions};
use super::client::HostAssignment;
use super::client::attempt::{AttemptProgress, AttemptStage, HostFailure, RetryConditions};
use super::failover::HostPool;
use super::response_time::PeakResponseTime;
use super::targets::{Target, TargetList};

/// Without failover, a request of which nothing was sent goes to this many other hosts.
const DEFAULT_UNSENT_RETRIES: usize = 3;

/// The state that all requests of one backend share.
pub struct BackendUpstream {
    pub balancer: Arc<Balancer>,
    /// `None` if the backend has no failover.
    pub pool: Option<Arc<HostPool>>,
    pub response_time: PeakResponseTime,
}

/// One attempt at one host.
pub struct Attempt {
    pub progress: AttemptProgress,
    pub assignment: HostAssignment,
    pub deadline: Instant,
}

/// The attempts of one request.
pub struct RetryState<'p> {
    upstream: &'p BackendUpstream,
    targets: &'p TargetList,
    deadline: Instant,
    /// Whether the request may be sent again after a host has received it.
    is_repeatable: bool,
    has_budget: bool,
    /// The target of a retry that is already taken from the budget.
    reserved_retry: Option<&'p Arc<Target>>,
    attempt_began: Instant,
    /// The attempt at the last host of `tried`, until it has a result.
    in_flight: Option<AttemptProgress>,
    tried: Vec<&'p Arc<Target>>,
    /// Failures that the request itself may have caused. They count against their hosts once another host has served the request.
    suspects: Vec<(&'p Arc<Target>, HostFailure)>,
}

impl<'p> RetryState<'p> {
    pub fn new(
        upstream: &'p BackendUpstream,
        targets: &'p TargetList,
        deadline: Instant,
        is_safe: bool,
    ) -> Self {
        Self {
            upstream,
            targets,
            in_flight: None,
            deadline,
            is_repeatable: is_safe && upstream.pool.is_some(),
            has_budget: upstream.pool.as_ref().is_some_and(|pool| pool.deposit()),
            reserved_retry: None,
            attempt_began: Instant::now(),
            tried: Vec::new(),
            suspects: Vec::new(),
        }
    }

    pub fn first_target(&self) -> Option<&'p Arc<Target>> {
        self.choose(&|_| true, self.attempt_began)
    }

    fn choose(
        &self,
        is_allowed: &dyn Fn(&Target) -> bool,
        now: Instant,
    ) -> Option<&'p Arc<Target>> {
        let ejected = match &self.upstream.pool {
            Some(pool) => pool.ejected_keys(self.targets, now),
            None => Default::default(),
        };
        let exclusions = Exclusions {
            is_retry: !self.tried.is_empty(),
            is_allowed,
            is_ejected: &|target| ejected.contains(target.key.as_str()),
        };
        self.upstream
            .balancer
            .choose(self.targets, &exclusions, now)
    }

    fn is_untried(&self, target: &Target) -> bool {
        self.tried.iter().all(|tried| tried.key != target.key)
    }

    /// Whether a request that another host has received may go to this one too. A retry must not deepen an overload, so it goes
    /// only to a host that copes with its own calls.
    fn can_take_repeat(&self, target: &Target, now: Instant) -> bool {
        if !self.is_untried(target) || !target.has_room() {
            return false;
        }
        let load = target.load(now);
        !load.keeps_failing && load.delay < self.attempt_timeout().unwrap_or(Duration::MAX)
    }

    fn attempt_timeout(&self) -> Option<Duration> {
        self.upstream.pool.as_ref()?.options.attempt_timeout
    }

    fn has_retries(&self) -> bool {
        let retries = match (&self.upstream.pool, self.upstream.balancer.strategy) {
            (Some(pool), _) => pool.options.retries,
            (None, BalancingStrategy::Adaptive) => DEFAULT_UNSENT_RETRIES,
            (None, BalancingStrategy::RoundRobin) => 0,
        };
        self.tried.len() <= retries && self.tried.len() < self.targets.all().len()
    }

    /// The last possible attempt gets all of the request's time.
    pub fn begin_attempt(&mut self, target: &'p Arc<Target>) -> Attempt {
        if !self.tried.is_empty() {
            self.attempt_began = Instant::now();
        }
        self.tried.push(target);
        let now = self.attempt_began;
        let if_unsent = self.has_retries();
        let mut others = self.targets.all().iter();
        let if_sent = if_unsent
            && self.is_repeatable
            && self.has_budget
            && others.any(|other| self.can_take_repeat(other, now));
        let pool = self.upstream.pool.as_ref();
        let progress = AttemptProgress::new(RetryConditions {
            if_unsent,
            if_sent,
            statuses: pool
                .map(|pool| pool.options.failure_statuses.clone())
                .unwrap_or_default(),
        });
        self.in_flight = Some(progress.clone());
        let deadline = match self.attempt_timeout() {
            Some(timeout) if if_unsent && self.is_repeatable => self.deadline.min(now + timeout),
            _ => self.deadline,
        };
        let is_adaptive = self.upstream.balancer.strategy == BalancingStrategy::Adaptive;
        let overdue_time = self.upstream.response_time.overdue_time();
        Attempt {
            progress,
            assignment: HostAssignment {
                target: target.clone(),
                overdue_at: overdue_time.map_or(deadline, |time| deadline.min(now + time)),
                queue_deadline: now + (deadline - now) / 2,
                connect_deadline: (if_unsent && is_adaptive)
                    .then(|| now + (self.deadline - now) / 2),
                progress: None,
            },
            deadline,
        }
    }

    /// Called when an attempt's deadline expires. Returns a later deadline unless a retry on another host is certain, because
    /// giving up would only fail the request sooner.
    pub fn extend_attempt(&mut self) -> Option<Instant> {
        let now = Instant::now();
        let timeout = self.attempt_timeout()?;
        let pool = self.upstream.pool.as_ref()?;
        let attempt = self.in_flight.as_ref()?;
        let current = *self.tried.last()?;
        if now >= self.deadline {
            return None;
        }
        if attempt.stage() != AttemptStage::NotStarted
            && !attempt.is_unsafe()
            && let Some(next) = self.choose(&|target| self.can_take_repeat(target, now), now)
            && pool.withdraw(current, HostFailure::Timeout)
        {
            attempt.supersede();
            self.reserved_retry = Some(next);
            return None;
        }
        Some(self.deadline.min(now + timeout))
    }

    /// Ends the request after an attempt in which the host did not fail.
    pub fn finish(mut self, target: &Target) {
        let stage = self.in_flight.take().map(|attempt| attempt.stage());
        let has_responded = matches!(stage, Some(AttemptStage::Responded(_)));
        if has_responded {
            let response_time = &self.upstream.response_time;
            response_time.record(self.attempt_began.elapsed());
        }
        let Some(pool) = &self.upstream.pool else {
            return;
        };
        if has_responded {
            pool.record_success(target, self.attempt_began);
        }
        for (suspect, failure) in &self.suspects {
            pool.record_failure(suspect, *failure, self.targets);
        }
    }

    /// Records a failure, and returns the host for the next attempt if one is safe and within the budget.
    pub fn next_target(
        &mut self,
        failed: &'p Arc<Target>,
        failure: HostFailure,
        has_whole_body: bool,
    ) -> Option<&'p Arc<Target>> {
        self.is_repeatable &= !self
            .in_flight
            .take()
            .is_some_and(|attempt| attempt.is_unsafe());
        if failure.may_be_overload() {
            self.suspects.push((failed, failure));
        } else {
            self.record_failure(failed, failure);
        }
        let reserved = self.reserved_retry.take();
        let next = reserved.or_else(|| self.retry_target(failed, failure, has_whole_body));
        // Count the failure against the host only if it is the sole suspect. If several hosts failed, the request is the likely
        // cause.
        if let (None, [(suspect, failure)]) = (&next, &self.suspects[..]) {
            self.record_failure(suspect, *failure);
        }
        next
    }

    fn retry_target(
        &self,
        failed: &Target,
        failure: HostFailure,
        has_whole_body: bool,
    ) -> Option<&'p Arc<Target>> {
        let now = Instant::now();
        if !self.has_retries() || now >= self.deadline {
            return None;
        }
        if failure == HostFailure::Unreachable && (has_whole_body || self.is_repeatable) {
            return self.choose(&|target| self.is_untried(target), now);
        }
        if !self.is_repeatable {
            return None;
        }
        let next = self.choose(&|target| self.can_take_repeat(target, now), now)?;
        self.upstream
            .pool
            .as_ref()?
            .withdraw(failed, failure)
            .then_some(next)
    }

    fn record_failure(&self, target: &Target, failure: HostFailure) {
        if let Some(pool) = &self.upstream.pool {
            pool.record_failure(target, failure, self.targets);
        }
    }
}

/// Records a timeout if the request is cancelled while its response is overdue. Clients often give up before the endpoint's
/// timeout, so a host that hangs would otherwise never be ejected.
impl Drop for RetryState<'_> {
    fn drop(&mut self) {
        // If an earlier host has failed this request too, the request is the likely cause.
        if let (Some(attempt), Some(target), []) =
            (&self.in_flight, self.tried.last(), &self.suspects[..])
            && attempt.is_waiting_for_host()
            && self
                .upstream
                .response_time
                .is_overdue(self.attempt_began.elapsed())
        {
            self.record_failure(target, HostFailure::Timeout);
        }
    }
}
