//! Simulates one pool in virtual time. An idle period measures traffic and false positives, and then members are killed.

use krakend_gossip::GossipConfig;
use serde_json::{Value, json};

use super::round_to_ms;
use super::simulated_pool::SimulatedPool;

/// The length of a simulation's idle period, and the number of members to kill.
#[derive(Clone, Copy, Debug)]
pub struct SimulationPlan {
    pub quiet_ms: u64,
    pub deaths: usize,
}

impl SimulationPlan {
    /// A plan in which no member fails for the first hour.
    pub fn hour() -> Self {
        Self {
            quiet_ms: 3_600_000,
            deaths: 8,
        }
    }

    /// A plan whose length is affordable for this pool size.
    pub fn for_pool_size(members: usize, quick: bool) -> Self {
        let (quiet_ms, deaths) = match members {
            0..=10 => (3_600_000, 40),
            11..=100 => (3_600_000, 20),
            101..=1_000 => (60_000, 8),
            // Thousands of members take much more time and memory than hundreds.
            _ => (10_000, 3),
        };
        if quick {
            Self {
                quiet_ms: quiet_ms / 10,
                deaths: deaths / 2,
            }
        } else {
            Self { quiet_ms, deaths }
        }
    }
}

/// The results for one pool size and loss rate.
#[derive(Debug)]
pub struct SimulationResult {
    members: usize,
    loss: f64,
    first_p50_s: f64,
    all_p50_s: f64,
    all_max_s: f64,
    /// How many times a live member was declared down during `member_hours`.
    false_downs: usize,
    /// The total uptime of all members, including the phase in which members were killed.
    member_hours: f64,
    bytes_per_member_s: f64,
    packets_per_member_s: f64,
    probes_failed_per_member_s: f64,
}

/// How long the simulation waits for all members to detect a failure.
const DETECTION_TIMEOUT_MS: u64 = 120_000;
/// The time allowed for the gossip caused by a start to die down.
const SETTLE_MS: u64 = 5_000;

pub fn run(members: usize, loss: f64, seed: u64, plan: &SimulationPlan) -> SimulationResult {
    let mut pool = SimulatedPool::new(members, loss, seed);
    pool.run(SETTLE_MS);
    let (bytes, packets) = (pool.bytes, pool.packets);
    let failed = |pool: &SimulatedPool| -> u64 {
        let all = pool.engines.iter().flatten();
        all.map(|engine| engine.counters().probes_failed).sum()
    };
    let failed_before = failed(&pool);
    pool.run(plan.quiet_ms);
    let member_s = members as f64 * plan.quiet_ms as f64 / 1_000.0;
    let bytes_per_member_s = (pool.bytes - bytes) as f64 / member_s;
    let packets_per_member_s = (pool.packets - packets) as f64 / member_s;
    let probes_failed_per_member_s = (failed(&pool) - failed_before) as f64 / member_s;
    let deaths: Vec<FailureDetection> = (0..plan.deaths)
        .map(|_| simulate_failure(&mut pool))
        .collect();
    let sorted_seconds = |ms: fn(&FailureDetection) -> u64| {
        let mut all: Vec<f64> = deaths.iter().map(|it| ms(it) as f64 / 1_000.0).collect();
        all.sort_by(f64::total_cmp);
        all
    };
    let (first_times, all_times) = (
        sorted_seconds(|it| it.first_ms),
        sorted_seconds(|it| it.all_ms),
    );
    let dead_ms: u64 = deaths.iter().map(|it| it.all_ms).sum();
    let lived_ms = members as u64 * pool.now - dead_ms;
    SimulationResult {
        members,
        loss,
        first_p50_s: median(&first_times),
        all_p50_s: median(&all_times),
        all_max_s: all_times.last().copied().unwrap_or(0.0),
        false_downs: pool.downs.len() - deaths.iter().map(|it| it.true_downs).sum::<usize>(),
        member_hours: lived_ms as f64 / 3_600_000.0,
        bytes_per_member_s,
        packets_per_member_s,
        probes_failed_per_member_s,
    }
}

/// The detection times of one failure, measured from the kill.
struct FailureDetection {
    /// The time until the first member detected the failure.
    first_ms: u64,
    /// The time until all members knew of the failure, or the timeout. The killed member was then restarted.
    all_ms: u64,
    /// How many times the killed member was correctly declared down.
    true_downs: usize,
}

fn simulate_failure(pool: &mut SimulatedPool) -> FailureDetection {
    // Members probe in lockstep, so kill at a random offset within the probe period.
    let offset_ms = pool.random_ms(GossipConfig::lan().probe_period_ms);
    pool.run(offset_ms);
    let dead = pool.random_member();
    pool.kill(dead);
    let killed_at = pool.now;
    let mut has_detected = vec![false; pool.engines.len()];
    let (mut detected, mut processed, mut true_downs) = (0, pool.downs.len(), 0);
    let mut first_ms = None;
    while detected < pool.alive_count() && pool.now - killed_at < DETECTION_TIMEOUT_MS {
        pool.step(killed_at + DETECTION_TIMEOUT_MS);
        for (at, observer, _) in pool.downs[processed..].iter().filter(|it| it.2 == dead) {
            true_downs += 1;
            if !std::mem::replace(&mut has_detected[*observer], true) {
                detected += 1;
                first_ms.get_or_insert(*at - killed_at);
            }
        }
        processed = pool.downs.len();
    }
    let all_ms = pool.now - killed_at;
    pool.restart(dead);
    pool.run(SETTLE_MS);
    FailureDetection {
        first_ms: first_ms.unwrap_or(DETECTION_TIMEOUT_MS),
        all_ms,
        true_downs,
    }
}

/// Returns the median of sorted values.
fn median(values: &[f64]) -> f64 {
    values.get(values.len() / 2).copied().unwrap_or(0.0)
}

impl SimulationResult {
    fn false_downs_per_member_hour(&self) -> f64 {
        self.false_downs as f64 / self.member_hours
    }

    pub fn format_line(&self) -> String {
        format!(
            "{:7}  {:3.0} %  {:7.2} s  {:5.2} s  {:5.2} s  {:3} in {:6.1} h  {:6.0}  {:9.1}  {:.3}/s",
            self.members,
            self.loss * 100.0,
            self.first_p50_s,
            self.all_p50_s,
            self.all_max_s,
            self.false_downs,
            self.member_hours,
            self.bytes_per_member_s,
            self.packets_per_member_s,
            self.probes_failed_per_member_s,
        )
    }

    pub fn json(&self) -> Value {
        json!({
            "members": self.members,
            "loss": self.loss,
            "first_p50_s": round_to_ms(self.first_p50_s),
            "all_p50_s": round_to_ms(self.all_p50_s),
            "all_max_s": round_to_ms(self.all_max_s),
            "false_downs_per_member_hour": self.false_downs_per_member_hour(),
            "bytes_per_member_s": self.bytes_per_member_s.round(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_gives_the_same_figures() {
        let plan = SimulationPlan {
            quiet_ms: 10_000,
            deaths: 2,
        };
        let result = || run(20, 0.1, 7, &plan).format_line();
        assert_eq!(result(), result());
    }

    #[test]
    fn all_members_detect_a_failure_and_no_live_member_is_declared_down() {
        let plan = SimulationPlan {
            quiet_ms: 10_000,
            deaths: 3,
        };
        let result = run(30, 0.0, 3, &plan);
        assert!(result.all_max_s < 10.0, "{}", result.format_line());
        assert!(result.first_p50_s > 0.5, "{}", result.format_line());
        assert_eq!(result.false_downs, 0);
    }
}
