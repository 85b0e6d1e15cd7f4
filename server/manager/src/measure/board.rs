//! What a manager has measured and was told. Pure: readings and reports go in.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use krakend_raft::{HistogramSnapshot, ReplicationLag};
use uuid::Uuid;

use super::{
    alarm::{Alarms, MOST, OwnAlarm},
    figures::{GroupFigures, MemberFigures, Minute, Packets, Report},
    spread::{Heard, Spread},
    window::Window,
};

/// What percentiles are of.
const LATELY: Duration = Duration::from_secs(600);
const DAY: Duration = Duration::from_secs(86_400);
/// Minutes that are kept.
const HOUR: usize = 60;
/// A manager that has reported nothing for so long does not count.
const SILENT: Duration = Duration::from_secs(30);
/// A rate over less time would be chance.
const RATE_OVER: Duration = Duration::from_secs(5);

/// What this manager's parts tell at a moment.
#[derive(Clone, Debug)]
pub struct Reading {
    pub at: Instant,
    /// UTC.
    pub now_ms: u64,
    pub me: Uuid,
    pub syncs: HistogramSnapshot,
    pub commits: HistogramSnapshot,
    /// Since the start.
    pub packets: Packets,
    pub last_index: u64,
    /// Entries that each member is behind; of the leader alone.
    pub behind: BTreeMap<Uuid, u64>,
    pub alarms: Vec<OwnAlarm>,
}

#[derive(Debug)]
pub struct Board {
    syncs: Window<HistogramSnapshot>,
    packets: Window<Packets>,
    pub heard: Heard,
    leading: Option<Leading>,
    /// Commits as it followed last: all since then are of the term that it leads now.
    followed: HistogramSnapshot,
    /// The last hour, by minute.
    minutes: BTreeMap<u64, Minute>,
    spread: Spread,
    /// Of the other managers, and when they came.
    reports: BTreeMap<Uuid, (Instant, Report)>,
    /// Of each manager, and when this one heard of them: a new leader knows them before the others report.
    alarms: BTreeMap<Uuid, (Instant, Vec<OwnAlarm>)>,
}

/// What only a leader measures, since it leads.
#[derive(Debug)]
struct Leading {
    /// Commits and the last index.
    lately: Window<(HistogramSnapshot, u64)>,
    minute: u64,
    /// Commits as the minute before began, and as this one did.
    begins: [HistogramSnapshot; 2],
    /// What another leader measured in this minute.
    before_us: Option<u64>,
}

impl Board {
    pub fn new(now: Instant) -> Self {
        Self {
            syncs: Window::new(LATELY, now, HistogramSnapshot::default()),
            packets: Window::new(DAY, now, Packets::default()),
            heard: Heard::default(),
            leading: None,
            followed: HistogramSnapshot::default(),
            minutes: BTreeMap::new(),
            spread: Spread::default(),
            reports: BTreeMap::new(),
            alarms: BTreeMap::new(),
        }
    }

    /// What this manager tells of itself.
    pub fn report(&mut self, reading: &Reading) -> Report {
        self.syncs.mark(reading.at, || reading.syncs.clone());
        self.packets.mark(reading.at, || reading.packets);
        if self.leading.is_none() {
            self.followed.clone_from(&reading.commits);
        }
        let syncs = self.syncs.begin().map(|it| reading.syncs.since(&it.1));
        let before = self.packets.begin().map(|it| it.1).unwrap_or_default();
        Report {
            manager: reading.me,
            fsync_p99_us: syncs.and_then(|it| p99_us(&it)),
            packets: Packets {
                refused: reading.packets.refused.saturating_sub(before.refused),
                replayed: reading.packets.replayed.saturating_sub(before.replayed),
            },
            heard: self.heard.ages(reading.at),
            known: self.minutes.last_key_value().map_or(0, |it| *it.0),
            alarms: reading.alarms.clone(),
        }
    }

    /// What another manager told this one, the leader.
    pub fn take(&mut self, mut report: Report, now: Instant) {
        self.spread.told(report.manager, &report.heard, now);
        report.alarms.truncate(MOST);
        let alarms = std::mem::take(&mut report.alarms);
        self.alarms.insert(report.manager, (now, alarms));
        self.reports.insert(report.manager, (now, report));
    }

    /// What this manager, the leader, knows of all.
    pub fn lead(&mut self, reading: &Reading, paces: &[ReplicationLag]) -> GroupFigures {
        let (commits, rate) = self.note_minute(reading);
        let own = self.report(reading);
        self.heard.forget(&own.heard);
        self.take(own, reading.at);
        let is_member = |id: &Uuid| paces.iter().any(|it| it.id == *id);
        let counts = |id: &Uuid, at: Instant| is_member(id) && is_fresh(at, reading.at);
        self.reports.retain(|id, (at, _)| counts(id, *at));
        self.alarms.retain(|id, (at, _)| counts(id, *at));
        let tell: BTreeSet<Uuid> = self.reports.keys().copied().collect();
        self.spread.settle(reading.at, reading.now_ms, &tell);
        GroupFigures {
            members: paces.iter().map(|it| self.member(it)).collect(),
            commit_p99_us: p99_us(&commits),
            entries_per_s: rate,
            packets: self.packets_of_all(),
            alarms: self.alarms(reading.at),
            ..self.follow()
        }
    }

    /// What is left without a leader: how it was.
    pub fn follow(&self) -> GroupFigures {
        GroupFigures {
            minutes: self.minutes.values().cloned().collect(),
            spreads: self.spread.results(),
            ..GroupFigures::default()
        }
    }

    /// Takes what the leader answered to a report, and completes it. Nothing of a term of our own is left then.
    pub fn learn(&mut self, told: GroupFigures, report: &Report, now: Instant) -> GroupFigures {
        self.leading = None;
        let alarms = told.alarms.iter();
        self.alarms = alarms.map(|(id, it)| (*id, (now, it.clone()))).collect();
        self.reports.clear();
        self.heard.forget(&report.heard);
        self.spread.learn(&told.spreads);
        for minute in &told.minutes {
            self.keep(minute.clone());
        }
        GroupFigures {
            minutes: self.follow().minutes,
            ..told
        }
    }

    /// What managers said of themselves. Who has been silent since may be well, or gone.
    pub fn alarms(&self, now: Instant) -> Alarms {
        let fresh = self.alarms.iter().filter(|(_, (at, _))| is_fresh(*at, now));
        fresh.map(|(id, (_, it))| (*id, it.clone())).collect()
    }

    fn member(&self, pace: &ReplicationLag) -> MemberFigures {
        let ms = |it: Duration| it.as_millis() as u64;
        let report = self.reports.get(&pace.id);
        MemberFigures {
            id: pace.id,
            heard_ms: pace.heartbeat_age.map(ms),
            lag_ms: pace.lag.map(ms),
            fsync_p99_us: report.and_then(|(_, it)| it.fsync_p99_us),
        }
    }

    fn packets_of_all(&self) -> Packets {
        let packets = self.reports.values().map(|(_, it)| it.packets);
        packets.fold(Packets::default(), |sum, it| Packets {
            refused: sum.refused + it.refused,
            replayed: sum.replayed + it.replayed,
        })
    }

    /// Writes the present minute as far as it has come. Returns the newest commits, and entries a second.
    fn note_minute(&mut self, reading: &Reading) -> (HistogramSnapshot, Option<f64>) {
        let now = reading.now_ms / 60_000;
        let mark = || (reading.commits.clone(), reading.last_index);
        let mut leading = self.leading.take().unwrap_or_else(|| Leading {
            lately: Window::new(
                LATELY,
                reading.at,
                (self.followed.clone(), reading.last_index),
            ),
            minute: now,
            begins: [self.followed.clone(), self.followed.clone()],
            before_us: self.minutes.get(&now).and_then(|it| it.commit_p99_us),
        });
        leading.lately.mark(reading.at, mark);
        if leading.minute != now {
            self.keep(leading.as_now(reading));
            leading.minute = now;
            leading.begins.rotate_left(1);
            leading.begins[1] = reading.commits.clone();
            leading.before_us = None;
        }
        self.keep(leading.as_now(reading));
        let lately = leading.lately.begin().map(|(at, (commits, index))| {
            let over = reading.at.saturating_duration_since(*at);
            let entries = reading.last_index.saturating_sub(*index) as f64;
            let rate = (over >= RATE_OVER).then(|| entries / over.as_secs_f64());
            (reading.commits.since(commits), rate)
        });
        self.leading = Some(leading);
        lately.unwrap_or_default()
    }

    fn keep(&mut self, minute: Minute) {
        self.minutes.insert(minute.minute, minute);
        while self.minutes.len() > HOUR {
            self.minutes.pop_first();
        }
    }
}

impl Leading {
    fn as_now(&self, reading: &Reading) -> Minute {
        let own_us = p99_us(&reading.commits.since(&self.begins[0]));
        Minute {
            minute: self.minute,
            // The slower one: there is no telling both together.
            commit_p99_us: own_us.max(self.before_us),
            behind: reading.behind.clone(),
        }
    }
}

fn is_fresh(at: Instant, now: Instant) -> bool {
    now.saturating_duration_since(at) < SILENT
}

fn p99_us(durations: &HistogramSnapshot) -> Option<u64> {
    let quantile = durations.quantile(0.99)?;
    Some(quantile.as_micros() as u64)
}

#[cfg(test)]
mod tests;
