//! How long the news that a member has gone takes from the first manager that hears it to the last.
//!
//! Each manager tells how long ago gossip brought it the news, by its own steady clock, and the leader takes that off the moment at
//! which it is told. So no two clocks are compared: what is wrong by it is the way of one message between managers. Who comes
//! greets all managers itself, which says nothing of gossip.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::{Duration, Instant},
};

use krakend_gossip::GossipMember;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Members of which a manager tells at a time, and a leader puts together what it is told. Beyond, all keep the same ones.
const KEPT: usize = 64;
/// By then every manager has told what it heard.
const SETTLED: Duration = Duration::from_secs(30);
const DAY_MS: u64 = 86_400_000;
/// Results that are remembered for a day.
const RESULTS: usize = 100;

/// Whether it has gone. A suspicion tells nothing: it may be each manager's own.
pub fn has_gone(member: &GossipMember) -> bool {
    !member.state.is_active()
}

/// What a manager has heard and not told yet.
#[derive(Debug, Default)]
pub struct Heard(BTreeMap<Uuid, Instant>);

impl Heard {
    pub fn note(&mut self, gone: Uuid, now: Instant) {
        self.0.entry(gone).or_insert(now);
        if self.0.len() > KEPT {
            self.0.pop_last();
        }
    }

    /// With ages in milliseconds. What is too old to be compared is forgotten.
    pub fn ages(&mut self, now: Instant) -> Vec<(Uuid, u64)> {
        let age = |at: &Instant| now.saturating_duration_since(*at);
        self.0.retain(|_, at| age(at) < SETTLED);
        let ages = self.0.iter().map(|(it, at)| (*it, age(at).as_millis()));
        ages.map(|(it, ms)| (it, ms as u64)).collect()
    }

    /// The leader has them.
    pub fn forget(&mut self, told: &[(Uuid, u64)]) {
        for (gone, _) in told {
            self.0.remove(gone);
        }
    }
}

/// How long the news of one member took, and when that was known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Taken {
    pub at_ms: u64,
    pub took_ms: u64,
}

/// What the leader puts together.
#[derive(Debug, Default)]
pub struct Spread {
    /// Who heard of it, and when.
    open: BTreeMap<Uuid, BTreeMap<Uuid, Instant>>,
    results: VecDeque<Taken>,
}

impl Spread {
    /// What `manager` told at `now`.
    pub fn told(&mut self, manager: Uuid, heard: &[(Uuid, u64)], now: Instant) {
        for (gone, age_ms) in heard {
            let Some(at) = now.checked_sub(Duration::from_millis(*age_ms)) else {
                continue;
            };
            let who = self.open.entry(*gone).or_default();
            who.entry(manager).or_insert(at);
            if self.open.len() > KEPT {
                self.open.pop_last();
            }
        }
    }

    /// Ends what is old enough; `managers` are those that tell what they hear.
    pub fn settle(&mut self, now: Instant, now_ms: u64, managers: &BTreeSet<Uuid>) {
        let results = &mut self.results;
        self.open.retain(|gone, heard| {
            let first = heard.values().min();
            let open = first.is_some_and(|it| now.saturating_duration_since(*it) < SETTLED);
            if !open && let Some(took) = took(*gone, heard, managers) {
                results.push_back(Taken {
                    at_ms: now_ms,
                    took_ms: took.as_millis() as u64,
                });
            }
            open
        });
        let old = |it: &Taken| it.at_ms + DAY_MS < now_ms;
        while results.len() > RESULTS || results.front().is_some_and(old) {
            results.pop_front();
        }
    }

    pub fn results(&self) -> Vec<Taken> {
        self.results.iter().copied().collect()
    }

    /// Takes over what another leader found.
    pub fn learn(&mut self, results: &[Taken]) {
        self.open.clear();
        self.results = results.iter().take(RESULTS).copied().collect();
    }
}

/// `None` unless all have heard it, and at least two: who has not may have been away. Nobody hears of itself.
fn took(
    gone: Uuid,
    heard: &BTreeMap<Uuid, Instant>,
    managers: &BTreeSet<Uuid>,
) -> Option<Duration> {
    let others = managers.iter().filter(|id| **id != gone);
    let times: Option<BTreeSet<Instant>> = others.map(|id| heard.get(id).copied()).collect();
    let times = times.filter(|_| heard.len() >= 2)?;
    Some(*times.last()? - *times.first()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: Uuid = Uuid::from_u128(9);

    fn managers(count: u128) -> BTreeSet<Uuid> {
        (1..=count).map(Uuid::from_u128).collect()
    }

    /// Three managers hear that a member has gone at these milliseconds and tell it later, each at its own time.
    fn spread(gone: Uuid, heard: &[(u128, u64)]) -> Vec<Taken> {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut spread = Spread::default();
        for (manager, ms) in heard {
            let later = 1_000 * *manager as u64;
            spread.told(Uuid::from_u128(*manager), &[(gone, later)], at(ms + later));
        }
        spread.settle(at(20_000), 7, &managers(3));
        assert!(spread.results().is_empty(), "somebody may still tell it");
        spread.settle(at(40_000), 7, &managers(3));
        assert!(spread.open.is_empty());
        spread.results()
    }

    #[test]
    fn news_takes_from_the_first_manager_that_hears_it_to_the_last() {
        let took = spread(NODE, &[(2, 350), (1, 0), (3, 900)]);
        assert_eq!(
            took,
            [Taken {
                at_ms: 7,
                took_ms: 900
            }]
        );
    }

    #[test]
    fn what_a_manager_has_not_heard_tells_nothing_unless_it_is_about_itself() {
        assert!(spread(NODE, &[(1, 0), (2, 350)]).is_empty());
        let of_third = Uuid::from_u128(3);
        let took = spread(of_third, &[(1, 0), (2, 350)]);
        assert_eq!(took.first().map(|it| it.took_ms), Some(350));
        assert!(spread(of_third, &[(1, 0)]).is_empty());
    }

    #[test]
    fn of_many_that_go_all_managers_keep_the_same_ones() {
        let now = Instant::now();
        let (mut up, mut down) = (Heard::default(), Heard::default());
        for n in 0..500 {
            up.note(Uuid::from_u128(n), now);
            down.note(Uuid::from_u128(499 - n), now);
        }
        let kept = up.ages(now);
        assert_eq!(kept.len(), KEPT);
        assert_eq!(kept, down.ages(now));
        up.forget(&kept);
        assert!(up.ages(now).is_empty());
        assert!(down.ages(now + SETTLED).is_empty(), "too old");
    }

    #[test]
    fn results_are_bounded_and_a_day_old_at_most() {
        let mut spread = Spread::default();
        let taken = |at_ms| Taken { at_ms, took_ms: 1 };
        spread.learn(&(0..500).map(taken).collect::<Vec<_>>());
        assert_eq!(spread.results().len(), RESULTS);
        spread.settle(Instant::now(), DAY_MS + 50, &managers(3));
        assert_eq!(spread.results().first(), Some(&taken(50)));
    }
}
