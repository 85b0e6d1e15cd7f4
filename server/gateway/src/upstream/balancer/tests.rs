//! Simulates a backend with a bad replica, in virtual time.

use std::time::Duration;

use http::StatusCode;
use serde_json::json;

use super::*;
use crate::check::{CheckStrictness, parse};
use crate::monitoring::statistics::GatewayStatistics;
use crate::upstream::client::HttpClient;

const REQUEST_INTERVAL: Duration = Duration::from_millis(25);
const FAST: Duration = Duration::from_millis(2);
const TIMEOUT: Duration = Duration::from_secs(3);

/// A call ends after this time, with a status or without a response.
#[derive(Clone, Copy)]
struct Reply {
    delay: Duration,
    result: Result<StatusCode, HostFailure>,
}

const fn responds(delay: Duration) -> Reply {
    Reply {
        delay,
        result: Ok(StatusCode::OK),
    }
}

const HEALTHY: Reply = responds(FAST);
const SLOW: Reply = responds(Duration::from_millis(800));
const HANGS: Reply = Reply {
    delay: TIMEOUT,
    result: Err(HostFailure::Timeout),
};
const REFUSES: Reply = Reply {
    delay: Duration::ZERO,
    result: Err(HostFailure::Unreachable),
};
const FAILS_FAST: Reply = Reply {
    delay: Duration::ZERO,
    result: Ok(StatusCode::INTERNAL_SERVER_ERROR),
};

struct PendingCall {
    target: Arc<Target>,
    began: Instant,
    reply: Reply,
}

struct Simulation {
    balancer: Balancer,
    now: Instant,
    pending: Vec<PendingCall>,
}

impl Simulation {
    /// `replicas` may repeat the numbers 1 to 3.
    fn new(replicas: &[u16], strategy: BalancingStrategy) -> Self {
        let hosts = Vec::from_iter(
            replicas
                .iter()
                .map(|number| format!("http://127.0.0.1:800{number}")),
        );
        let endpoint = json!({"endpoint": "/", "backend": [{"url_pattern": "/", "host": hosts}]});
        let document = json!({"version": 3, "endpoints": [endpoint]}).to_string();
        let (config, _) = parse(document.as_bytes(), CheckStrictness::Lenient).unwrap();
        let hosts = BackendHosts::new(&config.endpoints[0].backends[0], &GatewayStatistics::new());
        let factory = TargetFactory {
            client: HttpClient::new(&config.transport, None),
            records: Arc::default(),
            limit: None,
        };
        Self {
            balancer: Balancer::new(hosts, strategy, factory),
            now: Instant::now(),
            pending: Vec::new(),
        }
    }

    fn adaptive() -> Self {
        Self::new(&[1, 2, 3], BalancingStrategy::Adaptive)
    }

    /// Sends 1,200 requests in 30 seconds, and returns the calls of each replica.
    fn run(&mut self, replies: [Reply; 3]) -> [usize; 3] {
        let targets = Guard::into_inner(self.balancer.targets(&self.balancer.hosts.known()));
        let exclusions = Exclusions {
            is_retry: false,
            is_allowed: &|_| true,
            is_ejected: &|_| false,
        };
        let mut calls = [0; 3];
        for _ in 0..1_200 {
            self.advance();
            let target = self
                .balancer
                .choose(&targets, &exclusions, self.now)
                .unwrap();
            let replica = targets
                .all()
                .iter()
                .position(|listed| listed.key == target.key)
                .unwrap();
            calls[replica] += 1;
            target.record.health.lock().begin_wait(self.now);
            self.pending.push(PendingCall {
                target: target.clone(),
                began: self.now,
                reply: replies[replica],
            });
        }
        calls
    }

    fn advance(&mut self) {
        self.now += REQUEST_INTERVAL;
        let now = self.now;
        for call in self
            .pending
            .extract_if(.., |call| call.began + call.reply.delay <= now)
        {
            let mut health = call.target.record.health.lock();
            match call.reply.result {
                Ok(status) => health.record_response(status, call.reply.delay),
                Err(cause) => health.record_failure(cause, call.began),
            }
        }
    }
}

#[test]
fn equally_well_hosts_take_turns_by_their_weight() {
    for reply in [HEALTHY, SLOW] {
        let mut simulation = Simulation::new(&[1, 2, 1, 3], BalancingStrategy::Adaptive);
        simulation.run([reply; 3]);
        assert_eq!(simulation.run([reply; 3]), [600, 300, 300]);
    }
}

#[test]
fn a_bad_replica_is_passed_over_and_returns_through_a_probe() {
    for (reply, max_calls) in [(HANGS, 12), (REFUSES, 12), (SLOW, 48)] {
        let mut simulation = Simulation::adaptive();
        let [first, bad, third] = simulation.run([HEALTHY, reply, HEALTHY]);
        assert!(
            bad <= max_calls && first.abs_diff(third) < 12,
            "{first} {bad} {third}"
        );
        assert_eq!(
            simulation.balancer.avoided_hosts().len(),
            usize::from(reply.result.is_err())
        );

        simulation.run([HEALTHY; 3]);
        simulation.run([HEALTHY; 3]);
        assert_eq!(simulation.run([HEALTHY; 3]), [400; 3]);
        assert_eq!(simulation.balancer.avoided_hosts(), []);
    }
}

#[test]
fn a_host_that_fails_fast_gains_no_share() {
    for others in [[SLOW, SLOW], [HEALTHY, HANGS], [HEALTHY, REFUSES]] {
        let calls = Simulation::adaptive().run([FAILS_FAST, others[0], others[1]]);
        assert_eq!(calls[0], 400, "{calls:?}");
    }
}

#[test]
fn a_host_that_hangs_is_passed_over_also_while_the_others_respond_with_404() {
    let not_found = Reply {
        delay: FAST,
        result: Ok(StatusCode::NOT_FOUND),
    };
    let calls = Simulation::adaptive().run([not_found, HANGS, not_found]);
    assert!(calls[1] < 60, "{calls:?}");
}

#[test]
fn while_all_hosts_fail_all_get_calls_and_none_is_listed() {
    for reply in [HANGS, REFUSES] {
        let mut simulation = Simulation::adaptive();
        let calls = simulation.run([reply; 3]);
        assert!(calls.iter().all(|count| *count > 350), "{calls:?}");
        assert_eq!(simulation.balancer.avoided_hosts(), []);
    }
}

#[test]
fn a_dead_host_is_reported_only_while_it_has_turns() {
    let mut simulation = Simulation::adaptive();
    simulation.run([REFUSES, HEALTHY, HEALTHY]);
    let targets = simulation
        .balancer
        .targets(&simulation.balancer.hosts.known());
    let record = &targets.all()[0];
    assert!(record.reported_outage(simulation.now).is_some());
    assert!(
        record
            .reported_outage(simulation.now + Duration::from_secs(61))
            .is_none()
    );
}

#[test]
fn round_robin_takes_strict_turns() {
    let mut simulation = Simulation::new(&[1, 2, 3], BalancingStrategy::RoundRobin);
    assert_eq!(simulation.run([HEALTHY, HANGS, REFUSES]), [400; 3]);
}
