//! One pool in virtual time: first quiet, for traffic and false downs, then with deaths.

use krakend_gossip::GossipConfig;
use serde_json::{Value, json};

use super::rounded;
use super::world::World;

/// How much of a pool is simulated.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub quiet_ms: u64,
    pub deaths: usize,
}

impl Plan {
    /// Of a pool that nobody leaves for an hour.
    pub fn hour() -> Self {
        Self {
            quiet_ms: 3_600_000,
            deaths: 8,
        }
    }

    /// Virtual time that a size affords.
    pub fn of(members: usize, quick: bool) -> Self {
        let (quiet_ms, deaths) = match members {
            0..=10 => (3_600_000, 40),
            11..=100 => (3_600_000, 20),
            101..=1_000 => (60_000, 8),
            // Thousands of members take much more time and memory than hundreds.
            _ => (10_000, 3),
        };
        match quick {
            true => Self {
                quiet_ms: quiet_ms / 10,
                deaths: deaths / 2,
            },
            false => Self { quiet_ms, deaths },
        }
    }
}

/// What came of it.
#[derive(Debug)]
pub struct Cell {
    members: usize,
    loss: f64,
    first_p50_s: f64,
    all_p50_s: f64,
    all_max_s: f64,
    /// Times that a member was said to be down while it lived, in `member_hours`.
    false_downs: usize,
    /// What all members lived together, while others died as well.
    member_hours: f64,
    bytes_per_member_s: f64,
    packets_per_member_s: f64,
    probes_failed_per_member_s: f64,
}

/// Nobody has said that a member is down before this time is over: then it is given up.
const GIVE_UP_MS: u64 = 120_000;
/// Until what a start has stirred up is still.
const SETTLE_MS: u64 = 5_000;

pub fn run(members: usize, loss: f64, seed: u64, plan: &Plan) -> Cell {
    let mut world = World::new(members, loss, seed);
    world.run(SETTLE_MS);
    let (bytes, packets) = (world.bytes, world.packets);
    let failed = |world: &World| -> u64 {
        let all = world.engines.iter().flatten();
        all.map(|engine| engine.counters().probes_failed).sum()
    };
    let failed_before = failed(&world);
    world.run(plan.quiet_ms);
    let member_s = members as f64 * plan.quiet_ms as f64 / 1_000.0;
    let bytes_per_member_s = (world.bytes - bytes) as f64 / member_s;
    let packets_per_member_s = (world.packets - packets) as f64 / member_s;
    let probes_failed_per_member_s = (failed(&world) - failed_before) as f64 / member_s;
    let deaths: Vec<Death> = (0..plan.deaths).map(|_| death(&mut world)).collect();
    let in_s = |ms: fn(&Death) -> u64| {
        let mut all: Vec<f64> = deaths.iter().map(|it| ms(it) as f64 / 1_000.0).collect();
        all.sort_by(f64::total_cmp);
        all
    };
    let (firsts, alls) = (in_s(|it| it.first_ms), in_s(|it| it.all_ms));
    let dead_ms: u64 = deaths.iter().map(|it| it.all_ms).sum();
    let lived_ms = members as u64 * world.now - dead_ms;
    Cell {
        members,
        loss,
        first_p50_s: median(&firsts),
        all_p50_s: median(&alls),
        all_max_s: alls.last().copied().unwrap_or(0.0),
        false_downs: world.downs.len() - deaths.iter().map(|it| it.told).sum::<usize>(),
        member_hours: lived_ms as f64 / 3_600_000.0,
        bytes_per_member_s,
        packets_per_member_s,
        probes_failed_per_member_s,
    }
}

/// One death, from its moment on.
struct Death {
    /// Until the first knew.
    first_ms: u64,
    /// Until all knew, or it was given up; then the member came back.
    all_ms: u64,
    /// How often it was rightly said to be down.
    told: usize,
}

fn death(world: &mut World) -> Death {
    // Members probe in step: at any moment of a round.
    let moment_ms = world.random_ms(GossipConfig::lan().probe_period_ms);
    world.run(moment_ms);
    let dead = world.random_member();
    world.kill(dead);
    let begin = world.now;
    let mut knows = vec![false; world.engines.len()];
    let (mut known, mut seen, mut told) = (0, world.downs.len(), 0);
    let mut first_ms = None;
    while known < world.living() && world.now - begin < GIVE_UP_MS {
        world.step(begin + GIVE_UP_MS);
        for (at, observer, _) in world.downs[seen..].iter().filter(|it| it.2 == dead) {
            told += 1;
            if !std::mem::replace(&mut knows[*observer], true) {
                known += 1;
                first_ms.get_or_insert(*at - begin);
            }
        }
        seen = world.downs.len();
    }
    let all_ms = world.now - begin;
    world.revive(dead);
    world.run(SETTLE_MS);
    Death {
        first_ms: first_ms.unwrap_or(GIVE_UP_MS),
        all_ms,
        told,
    }
}

/// Of values in order.
fn median(values: &[f64]) -> f64 {
    values.get(values.len() / 2).copied().unwrap_or(0.0)
}

impl Cell {
    fn false_downs_per_member_hour(&self) -> f64 {
        self.false_downs as f64 / self.member_hours
    }

    pub fn line(&self) -> String {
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
            "first_p50_s": rounded(self.first_p50_s),
            "all_p50_s": rounded(self.all_p50_s),
            "all_max_s": rounded(self.all_max_s),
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
        let plan = Plan {
            quiet_ms: 10_000,
            deaths: 2,
        };
        let cell = || run(20, 0.1, 7, &plan).line();
        assert_eq!(cell(), cell());
    }

    #[test]
    fn a_death_is_known_to_all_and_nobody_else_is_held_for_dead() {
        let plan = Plan {
            quiet_ms: 10_000,
            deaths: 3,
        };
        let cell = run(30, 0.0, 3, &plan);
        assert!(cell.all_max_s < 10.0, "{}", cell.line());
        assert!(cell.first_p50_s > 0.5, "{}", cell.line());
        assert_eq!(cell.false_downs, 0);
    }
}
