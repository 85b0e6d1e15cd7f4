//! Decides which hosts are ejected, and whether the budget allows a retry. It does no I/O, and is given the time.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use super::FailoverOptions;
use crate::upstream::client::attempt::HostFailure;

/// The budget is counted in hundredths of a retry.
const RETRY_COST: u64 = 100;
const INITIAL_BUDGET: u64 = 10 * RETRY_COST;
const MAX_BUDGET: u64 = 100 * RETRY_COST;
/// Each further ejection lasts twice as long, up to this power of two.
const MAX_DOUBLINGS: u32 = 3;
/// After its ejection has expired, a host is still reported as ejected until it responds, or until it has had no request for this
/// long.
const PROBATION_PERIOD: Duration = Duration::from_secs(60);

pub struct HostEjection {
    pub cause: HostFailure,
    pub since: SystemTime,
    began: Instant,
    until: Instant,
    /// Whether the ejection lasts beyond `until`, up to the next health check that passes.
    awaits_check: bool,
    repeats: u32,
}

#[derive(Default)]
struct HostState {
    failed_requests: u64,
    failed_checks: u64,
    /// The latest ejection. It is retained after it expires, until the host has recovered.
    ejection: Option<HostEjection>,
}

pub struct PoolState {
    options: FailoverOptions,
    /// The state of each host that has failed, by address. Other hosts have no entry.
    hosts: HashMap<String, HostState>,
    budget: u64,
}

impl PoolState {
    pub fn new(options: FailoverOptions) -> Self {
        Self {
            options,
            hosts: HashMap::new(),
            budget: INITIAL_BUDGET,
        }
    }

    pub fn has_ejections(&self) -> bool {
        self.hosts.values().any(|host| host.ejection.is_some())
    }

    pub fn is_ejected(&self, address: &str, now: Instant) -> bool {
        let ejection = self.hosts.get(address).and_then(|it| it.ejection.as_ref());
        ejection.is_some_and(|it| it.awaits_check || now < it.until)
    }

    /// Whether a host is ejected, or has failed often enough but was spared because too many others are ejected.
    pub fn is_failing(&self, address: &str, now: Instant) -> bool {
        let max_failures = self.options.max_failures;
        let is_due = |it: &HostState| {
            let failures = it.failed_requests.max(it.failed_checks);
            it.ejection.is_none() && max_failures > 0 && failures >= max_failures
        };
        self.is_ejected(address, now) || self.hosts.get(address).is_some_and(is_due)
    }

    pub fn ejections(&self, now: Instant) -> impl Iterator<Item = (&str, &HostEjection)> {
        let all = self
            .hosts
            .iter()
            .filter_map(|(address, it)| Some((address.as_str(), it.ejection.as_ref()?)));
        all.filter(move |(_, it)| it.awaits_check || now < it.until + PROBATION_PERIOD)
    }

    pub fn deposit(&mut self) -> bool {
        self.budget = (self.budget + self.options.retry_budget_percent).min(MAX_BUDGET);
        self.budget >= RETRY_COST
    }

    /// Charges one retry to the budget, and returns whether it is allowed. A retry is free if it adds no load: nothing was sent,
    /// or the request was in flight on a host that is now ejected.
    pub fn withdraw(&mut self, address: &str, failure: HostFailure, now: Instant) -> bool {
        if failure == HostFailure::Unreachable
            || (failure == HostFailure::Broken && self.is_ejected(address, now))
        {
            return true;
        }
        let remaining = self.budget.checked_sub(RETRY_COST);
        self.budget = remaining.unwrap_or(self.budget);
        remaining.is_some()
    }

    /// Records a successful request, and returns whether the host has recovered. A request that was sent before the ejection does
    /// not end the ejection.
    pub fn record_success(&mut self, address: &str, sent_at: Instant) -> bool {
        let Some(host) = self.hosts.get_mut(address) else {
            return false;
        };
        host.failed_requests = 0;
        let has_recovered = |it: &mut HostEjection| sent_at > it.began && !it.awaits_check;
        host.ejection.take_if(has_recovered).is_some()
    }

    /// Records a passed health check, and returns whether the host has recovered. The check does not end an ejection that failure
    /// statuses or timeouts of real requests caused.
    pub fn record_passed_check(&mut self, address: &str) -> bool {
        let Some(host) = self.hosts.get_mut(address) else {
            return false;
        };
        host.failed_checks = 0;
        if let Some(ejection) = &mut host.ejection {
            ejection.awaits_check = false;
        }
        let has_recovered = host
            .ejection
            .take_if(|it| !it.cause.may_be_overload())
            .is_some();
        if has_recovered {
            host.failed_requests = 0;
        }
        has_recovered
    }

    /// Drops the state of hosts that DNS no longer returns.
    pub fn retain(&mut self, addresses: &BTreeSet<&str>) {
        self.hosts
            .retain(|address, _| addresses.contains(address.as_str()));
    }

    /// Records a failure, and returns whether it ejects a host that was healthy. `addresses` lists all hosts of the pool.
    pub fn record_failure(
        &mut self,
        address: &str,
        failure: HostFailure,
        addresses: &BTreeSet<&str>,
        now: Instant,
    ) -> bool {
        self.retain(addresses);
        let ejected = addresses
            .iter()
            .filter(|it| self.is_ejected(it, now))
            .count();
        let max_ejected = if failure.may_be_overload() {
            addresses.len() / 2
        } else {
            addresses.len().saturating_sub(1)
        };
        let is_ejected = self.is_ejected(address, now);
        let host = self.hosts.entry(address.to_owned()).or_default();
        let is_check = failure == HostFailure::HealthCheck;
        let failures = if is_check {
            &mut host.failed_checks
        } else {
            &mut host.failed_requests
        };
        *failures += 1;
        let max_failures = self.options.max_failures;
        if max_failures == 0 || (*failures < max_failures && host.ejection.is_none()) {
            return false;
        }
        if let Some(ejection) = host.ejection.as_mut().filter(|_| is_ejected) {
            ejection.awaits_check |= is_check;
            return false;
        }
        let previous = host.ejection.take();
        if ejected >= max_ejected {
            return false;
        }
        let repeats = previous
            .as_ref()
            .map_or(0, |it| (it.repeats + 1).min(MAX_DOUBLINGS));
        host.ejection = Some(HostEjection {
            cause: failure,
            since: previous
                .as_ref()
                .map_or_else(SystemTime::now, |it| it.since),
            began: now,
            until: now + self.options.ejection_time * (1 << repeats),
            awaits_check: is_check,
            repeats,
        });
        previous.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::HostFailure::{Broken, HealthCheck, Status, Unreachable};
    use super::*;

    const HOSTS: [&str; 3] = ["a", "b", "c"];
    const EJECTION_TIME: Duration = Duration::from_secs(10);

    fn pool() -> PoolState {
        PoolState::new(FailoverOptions {
            max_failures: 3,
            ejection_time: EJECTION_TIME,
            retries: 2,
            retry_budget_percent: 20,
            attempt_timeout: None,
            failure_statuses: vec![503],
            health_path: None,
            health_interval: EJECTION_TIME,
            health_timeout: EJECTION_TIME,
        })
    }

    fn fail(pool: &mut PoolState, host: &str, failure: HostFailure, times: usize, now: Instant) {
        for _ in 0..times {
            pool.record_failure(host, failure, &HOSTS.into(), now);
        }
    }

    #[test]
    fn only_failures_in_a_row_eject_and_each_further_ejection_lasts_longer() {
        let (mut pool, mut now) = (pool(), Instant::now());
        fail(&mut pool, "a", Broken, 2, now);
        pool.record_success("a", now);
        fail(&mut pool, "a", Broken, 2, now);
        assert!(!pool.is_ejected("a", now));
        for factor in [1, 2, 4, 8, 8] {
            fail(&mut pool, "a", Broken, 1, now);
            assert!(!pool.record_success("a", now), "a late response");
            now += EJECTION_TIME * factor;
            assert!(
                pool.is_ejected("a", now - Duration::from_secs(1)) && !pool.is_ejected("a", now)
            );
            assert_eq!(pool.ejections(now).count(), 1);
        }
        assert!(pool.record_success("a", now));
        assert_eq!(pool.ejections(now).count(), 0);
    }

    #[test]
    fn the_last_host_stays_and_statuses_eject_half_at_most() {
        for (failure, ejected) in [(Unreachable, 2), (HealthCheck, 2), (Status(503), 1)] {
            let (mut pool, now) = (pool(), Instant::now());
            HOSTS
                .iter()
                .for_each(|it| fail(&mut pool, it, failure, 10, now));
            assert_eq!(pool.ejections(now).count(), ejected, "{failure}");
        }
    }

    #[test]
    fn a_host_that_serves_a_request_from_after_its_ejection_makes_room_for_another() {
        let (mut pool, now) = (pool(), Instant::now());
        fail(&mut pool, "a", Status(503), 3, now);
        fail(&mut pool, "b", Status(503), 3, now);
        assert!(pool.is_failing("b", now) && !pool.is_ejected("b", now));
        assert!(pool.record_success("a", now + Duration::from_millis(1)));
        fail(&mut pool, "b", Status(503), 1, now);
        assert!(!pool.is_failing("a", now) && pool.is_ejected("b", now));
    }

    #[test]
    fn a_failed_check_prolongs_an_ejection_and_a_passed_check_does_not_end_one_caused_by_a_status()
    {
        let (mut pool, now) = (pool(), Instant::now());
        fail(&mut pool, "a", Status(503), 3, now);
        fail(&mut pool, "b", HealthCheck, 3, now);
        assert!(pool.is_ejected("b", now + EJECTION_TIME * 100));
        assert!(pool.record_passed_check("b") && !pool.is_ejected("b", now));
        assert!(!pool.record_passed_check("a") && pool.is_ejected("a", now));
    }

    #[test]
    fn retries_that_add_load_stay_within_the_budget() {
        let (mut pool, now) = (pool(), Instant::now());
        let retries = (0..1_000).filter(|_| pool.deposit() && pool.withdraw("a", Status(503), now));
        assert_eq!(retries.count(), 210);
        assert!(!pool.withdraw("a", Broken, now) && pool.withdraw("a", Unreachable, now));
        fail(&mut pool, "a", Broken, 3, now);
        assert!(pool.withdraw("a", Broken, now));
    }
}
