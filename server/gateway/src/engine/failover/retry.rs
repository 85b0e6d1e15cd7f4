//! The hosts that one request has tried, and whether it may try another.

use std::sync::Arc;

use tokio::time::Instant;

use super::{HostFailure, HostPool};
use crate::engine::hosts::Host;

/// The attempts of one request.
pub struct RetryState<'p> {
    pool: &'p HostPool,
    hosts: &'p [Arc<Host>],
    deadline: Instant,
    /// Whether the request may be sent again after a host has received it.
    is_repeatable: bool,
    has_budget: bool,
    attempt_began: Instant,
    tried: Vec<Arc<Host>>,
    /// Failures that the request itself may have caused. They count once another host has served it.
    suspects: Vec<(Arc<Host>, HostFailure)>,
}

impl<'p> RetryState<'p> {
    pub fn new(
        pool: &'p HostPool,
        hosts: &'p [Arc<Host>],
        deadline: Instant,
        is_repeatable: bool,
    ) -> Self {
        Self {
            pool,
            hosts,
            deadline,
            is_repeatable,
            has_budget: pool.deposit(),
            attempt_began: Instant::now(),
            tried: Vec::new(),
            suspects: Vec::new(),
        }
    }

    fn has_retries(&self) -> bool {
        self.tried.len() <= self.pool.options.retries
    }

    /// Returns the attempt's deadline. The last possible attempt gets all of the request's time.
    pub fn begin_attempt(&mut self, host: &Arc<Host>) -> Instant {
        self.tried.push(host.clone());
        self.attempt_began = Instant::now();
        let may_retry = self.has_retries()
            && self.is_repeatable
            && self.has_budget
            && self.pool.choose(self.hosts, &self.tried, 0).is_some();
        let timeout = self.pool.options.attempt_timeout.filter(|_| may_retry);
        timeout.map_or(self.deadline, |it| {
            self.deadline.min(self.attempt_began + it)
        })
    }

    /// Ends the request after an attempt in which the host did not fail.
    pub fn finish(self, host: &Host, has_responded: bool) {
        if has_responded {
            self.pool.record_success(host, self.attempt_began);
        }
        for (suspect, failure) in &self.suspects {
            self.pool.record_failure(suspect, *failure, self.hosts);
        }
    }

    /// Records a failure, and returns the host for the next attempt if one is safe and within the budget.
    pub fn next_host(
        &mut self,
        failed: &Arc<Host>,
        failure: HostFailure,
        has_whole_body: bool,
    ) -> Option<Arc<Host>> {
        let pool = self.pool;
        if failure.may_be_overload() {
            self.suspects.push((failed.clone(), failure));
        } else {
            pool.record_failure(failed, failure, self.hosts);
        }
        let is_unsent = failure == HostFailure::Unreachable && has_whole_body;
        let is_retryable = self.has_retries()
            && (self.is_repeatable || is_unsent)
            && Instant::now() < self.deadline;
        let next = pool.choose(self.hosts, &self.tried, rand::random::<u32>() as usize);
        let next = next.filter(|_| is_retryable && pool.withdraw(failed, failure));
        // If several hosts fail one request alike, the request is the likely cause.
        if let (None, [(suspect, failure)]) = (&next, &self.suspects[..]) {
            pool.record_failure(suspect, *failure, self.hosts);
        }
        next
    }
}
