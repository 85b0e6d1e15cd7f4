//! Whether switched nodes serve worse than the others.
//!
//! A share differs only if its Wilson interval and the other side's do not touch. Three standard deviations on each side keep chance
//! out although hundreds of endpoints are looked at every few seconds: five failures in five requests are not yet a finding against
//! ten good ones elsewhere, and 4 % of 1,000 against 0.2 % are.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::evidence::{Tally, Witness};
use super::{Reason, Share, Subject};
use crate::series::{Cells, Kind, Merged, Packed};
use crate::{Millis, NodeId};

const DEVIATIONS: f64 = 3.0;
/// With fewer requests on the switched nodes a window is quiet.
pub(super) const ENOUGH: u64 = 20;
/// Fewer odd answers than these are chance, whatever the interval says.
const LEAST: u64 = 5;
/// By so much the share of failures must have grown. For 4xx it takes more: one client with a wrong token sticks to one node.
const MORE_ERRORS: f64 = 0.005;
const MORE_CLIENT_ERRORS: f64 = 0.05;
/// A share is next to none where the other side has so many times as much.
const TIMES: f64 = 5.0;
/// From here on failures on both sides are an outage.
const OUTAGE: f64 = 0.05;
/// Slow is a p99 of half as much again, and so much more.
const SLOWER_MS: f64 = 50.0;
const MIB: u64 = 1 << 20;
/// Endpoints whose figures are kept with the rollout.
const KEPT: usize = 5;

/// The answers of one side.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Figures {
    pub requests: u64,
    pub errors: u64,
    pub client_errors: u64,
    /// 401, 403 and 429.
    pub rejections: u64,
    pub p99_us: Option<u64>,
}

/// One endpoint on both sides.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparedEndpoint {
    pub method: String,
    pub path: String,
    pub new: Figures,
    pub old: Figures,
}

/// What was compared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    pub since_ms: Millis,
    pub until_ms: Millis,
    /// No old node gets requests: `old` is the fleet before the rollout.
    pub against_before: bool,
    pub quiet: bool,
    pub new: Figures,
    pub old: Figures,
    pub endpoints: Vec<ComparedEndpoint>,
}

/// What follows from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No switched node has sent a whole sample yet.
    Unheard,
    Fine,
    Quiet,
    /// Counts at once.
    Worse(Reason),
    /// A node has no requests, which counts at the window's end.
    Idle(Reason),
    /// Both sides fail, which counts at the window's end.
    Outage(Reason),
}

/// A comparison and its verdict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Judgement {
    pub comparison: Comparison,
    pub verdict: Verdict,
}

pub(super) struct Case<'a> {
    pub since_ms: Millis,
    pub until_ms: Millis,
    pub new: &'a Tally,
    pub old: &'a Tally,
    /// Whether `old` is the fleet before the rollout.
    pub against_before: bool,
    pub new_nodes: &'a [&'a Witness],
    pub old_nodes: &'a [&'a Witness],
    pub is_drained: &'a dyn Fn(NodeId) -> bool,
    /// The two engines use memory, and count their backends' errors, each in its own way.
    pub same_gateway: bool,
    pub removed: &'a BTreeSet<(String, String)>,
    pub accepted: &'a [Reason],
}

/// One endpoint, or many, on one side.
#[derive(Clone, Default)]
struct Side {
    all: Merged,
    warm: Merged,
}

/// Old and new.
type Pair = [Side; 2];

/// All series of a kind together.
pub(super) fn sums(window: &Packed, kind: Kind) -> Merged {
    let mut merged = Merged::default();
    let series = window.series().take_while(|it| it.kind <= kind);
    series
        .filter(|it| it.kind == kind)
        .for_each(|it| merged.add(&it));
    merged
}

pub(super) fn judge(case: &Case<'_>) -> Judgement {
    let mut endpoints = endpoints(case);
    // Clients that ask for them get 404 on purpose. A node that started since has forgotten their names.
    endpoints.retain(|(path, method, _)| {
        let is_nameless = path.starts_with('(') && !case.removed.is_empty();
        !is_nameless && !case.removed.contains(&((*path).into(), (*method).into()))
    });
    let subject = |path: &str, method: &str| Subject::Endpoint {
        method: method.into(),
        path: path.into(),
    };
    let mut pooled = Pair::default();
    let mut findings = Vec::new();
    for (path, method, pair) in &endpoints {
        let of = subject(path, method);
        findings.extend(differences(&of, pair));
        if !case.accepted.iter().any(|it| it.subject() == Some(&of)) {
            for (pooled, side) in pooled.iter_mut().zip(pair) {
                pooled.all.merge(&side.all);
                pooled.warm.merge(&side.warm);
            }
        }
    }
    findings.extend(differences(&Subject::AllEndpoints, &pooled));
    findings.extend(fails_without_baseline(&pooled));
    if case.same_gateway {
        findings.extend(backends(case));
        findings.extend(memory(case));
    }
    findings.extend(restarts(case));
    let is_new = |found: &Reason| !case.accepted.iter().any(|it| it.is_like(found));
    let worse = findings.into_iter().find(is_new);
    let about = worse.as_ref().and_then(Reason::subject);
    endpoints.sort_by_key(|(path, method, _)| about != Some(&subject(path, method)));
    let comparison = comparison(case, &endpoints);
    let verdict = if let Some(reason) = worse {
        Verdict::Worse(reason)
    } else if case.new.all.is_empty() {
        Verdict::Unheard
    } else if let Some(reason) = idle(case, &comparison).filter(is_new) {
        Verdict::Idle(reason)
    } else if let Some(reason) = outage(&pooled).filter(is_new) {
        Verdict::Outage(reason)
    } else if comparison.quiet {
        Verdict::Quiet
    } else {
        Verdict::Fine
    };
    Judgement {
        comparison,
        verdict,
    }
}

/// Path, method and both sides, the busiest first.
fn endpoints<'a>(case: &Case<'a>) -> Vec<(&'a str, &'a str, Pair)> {
    let mut all: BTreeMap<_, Pair> = BTreeMap::new();
    for (at, tally) in [case.old, case.new].into_iter().enumerate() {
        for (window, is_warm) in [(&tally.all, false), (&tally.warm, true)] {
            for cells in window.series().filter(|it| it.kind == Kind::Endpoint) {
                let side = &mut all.entry((cells.first, cells.second)).or_default()[at];
                match is_warm {
                    true => side.warm.add(&cells),
                    false => side.all.add(&cells),
                }
            }
        }
    }
    let all = all.into_iter();
    let mut all: Vec<_> = all.map(|((path, method), it)| (path, method, it)).collect();
    all.sort_by_cached_key(|(.., [_, new])| std::cmp::Reverse(new.all.requests()));
    all
}

fn comparison(case: &Case<'_>, endpoints: &[(&str, &str, Pair)]) -> Comparison {
    let total = |tally: &Tally| {
        let (all, warm) = (
            sums(&tally.all, Kind::Total),
            sums(&tally.warm, Kind::Total),
        );
        Side { all, warm }.figures()
    };
    let kept = endpoints.iter().take(KEPT);
    let kept = kept.map(|(path, method, [old, new])| ComparedEndpoint {
        method: (*method).into(),
        path: (*path).into(),
        new: new.figures(),
        old: old.figures(),
    });
    let new = total(case.new);
    Comparison {
        since_ms: case.since_ms,
        until_ms: case.until_ms,
        against_before: case.against_before,
        quiet: new.requests < ENOUGH,
        new,
        old: total(case.old),
        endpoints: kept.collect(),
    }
}

impl Side {
    fn figures(&self) -> Figures {
        let rejections = [401, 403, 429].map(|code| self.all.counter(code));
        Figures {
            requests: self.all.requests(),
            errors: self.all.class(5),
            client_errors: self.all.class(4),
            rejections: rejections.iter().sum(),
            p99_us: self.warm.quantile(0.99).map(|ms| (ms * 1_000.0) as u64),
        }
    }
}

impl Share {
    fn part(self) -> f64 {
        self.some as f64 / self.all.max(1) as f64
    }

    /// Wilson's score interval; all of 0 to 1 where nothing was counted.
    fn interval(self) -> (f64, f64) {
        let (some, all, square) = (self.some as f64, self.all as f64, DEVIATIONS * DEVIATIONS);
        let middle = (some + square / 2.0) / (all + square);
        let spread = (some * (1.0 - self.part()) + square / 4.0).sqrt();
        let half = DEVIATIONS * spread / (all + square);
        (middle - half, middle + half)
    }

    /// Whether it is larger than `other` by `margin`, and not by chance.
    fn exceeds(self, other: Self, margin: f64) -> bool {
        self.some >= LEAST
            && self.part() >= other.part() + margin
            && self.interval().0 > other.interval().1
    }

    /// As [`Self::exceeds`], where `other` is next to none.
    fn dwarfs(self, other: Self, margin: f64) -> bool {
        self.exceeds(other, margin) && self.part() >= TIMES * other.part()
    }
}

/// Old and new.
fn shares(figures: [Figures; 2], some: fn(&Figures) -> u64) -> [Share; 2] {
    figures.map(|it| Share {
        some: some(&it),
        all: it.requests,
    })
}

fn differences(of: &Subject, pair: &Pair) -> Vec<Reason> {
    let figures = [pair[0].figures(), pair[1].figures()];
    let mut found = Vec::new();
    let of = || of.clone();
    let [old, new] = shares(figures, |it| it.errors);
    if new.exceeds(old, MORE_ERRORS) {
        found.push(Reason::Errors { of: of(), new, old });
    }
    // Requests that used to fail outright may well get 4xx after a fix.
    let mends = old.exceeds(new, MORE_ERRORS);
    let [old, new] = shares(figures, |it| it.client_errors);
    if new.dwarfs(old, MORE_CLIENT_ERRORS) && !mends {
        found.push(Reason::ClientErrors { of: of(), new, old });
    }
    let [old, new] = shares(figures, |it| it.rejections);
    if old.dwarfs(new, MORE_ERRORS) {
        found.push(Reason::RejectionsGone { of: of(), new, old });
    }
    found.extend(
        slow(&pair[0].warm, &pair[1].warm).map(|(old_p99_ms, new_p99_ms)| Reason::Slow {
            of: of(),
            new_p99_ms,
            old_p99_ms,
        }),
    );
    found
}

/// With no request to compare with, a version that fails most of its own is still bad.
fn fails_without_baseline(pooled: &Pair) -> Option<Reason> {
    let [old, new] = shares([pooled[0].figures(), pooled[1].figures()], |it| it.errors);
    let of = Subject::AllEndpoints;
    (old.all == 0 && new.all >= ENOUGH && new.part() > 0.5).then_some(Reason::Errors {
        of,
        new,
        old,
    })
}

/// Both p99, where more than one in a hundred of the new side's requests take much longer than the old side's p99.
fn slow(old: &Merged, new: &Merged) -> Option<(u64, u64)> {
    let (old_p99, new_p99) = (old.quantile(0.99)?, new.quantile(0.99)?);
    let limit = old_p99 * 1.5 + SLOWER_MS;
    let above = |it: &Merged| Share {
        some: it.measured() - it.cumulative(&[limit])[0],
        all: it.measured(),
    };
    let is_slow = above(new).exceeds(above(old), 0.0) && above(new).interval().0 > 0.01;
    is_slow.then_some((old_p99.round() as u64, new_p99.round() as u64))
}

/// An endpoint with several backends answers 200 although one of them fails.
fn backends(case: &Case<'_>) -> Vec<Reason> {
    let mut all: BTreeMap<Option<&str>, [Share; 2]> = BTreeMap::new();
    let is_accepted = |pattern: &str| {
        let of = Subject::Backend(pattern.into());
        case.accepted.iter().any(|it| it.subject() == Some(&of))
    };
    for (at, tally) in [case.old, case.new].into_iter().enumerate() {
        let series = tally.all.series().filter(|it| it.kind == Kind::Backend);
        for cells in series.filter(|it| !is_accepted(it.second)) {
            let counter = |id| cells.counters().find(|it| it.0 == id).map_or(0, |it| it.1);
            for key in [Some(cells.second), None] {
                let share = &mut all.entry(key).or_default()[at];
                share.all += counter(Cells::CALLS);
                share.some += counter(Cells::ERRORS).min(counter(Cells::CALLS));
            }
        }
    }
    // Whoever accepted an endpoint's errors has accepted those of the backends behind it.
    let are_known = case.accepted.iter().any(|it| {
        let of_endpoints = matches!(
            it.subject(),
            Some(Subject::Endpoint { .. } | Subject::AllEndpoints)
        );
        of_endpoints && matches!(it, Reason::Errors { .. })
    });
    let worse = all.into_iter().rev();
    let worse = worse.filter(|(_, [old, new])| !are_known && new.exceeds(*old, MORE_ERRORS));
    let reason = |(pattern, [old, new]): (Option<&str>, [Share; 2])| Reason::Errors {
        of: pattern.map_or(Subject::AllBackends, |it| Subject::Backend(it.into())),
        new,
        old,
    };
    worse.map(reason).collect()
}

/// A canary must not crash at all. Of many nodes a tenth must, and more often than old ones do.
fn restarts(case: &Case<'_>) -> Option<Reason> {
    let sum = |nodes: &[&Witness]| nodes.iter().map(|it| it.restarts).sum::<u64>();
    let (new, old) = (sum(case.new_nodes), sum(case.old_nodes));
    let (new_nodes, old_nodes) = (case.new_nodes.len() as u64, case.old_nodes.len() as u64);
    let is_more = match old_nodes {
        0 => new >= 3 && new > case.old.all.header().restarts,
        _ => new * old_nodes > 2 * old * new_nodes,
    };
    let worst = case.new_nodes.iter().max_by_key(|it| it.restarts)?;
    (is_more && new * 10 >= new_nodes).then(|| Reason::Restarts {
        node: worst.node.clone(),
        restarts: worst.restarts,
    })
}

/// Memory that is far above the old nodes' and still grows. A new process grows for a while, and a larger configuration takes more.
fn memory(case: &Case<'_>) -> Option<Reason> {
    let old = case.old.all.header().memory_bytes;
    let leaks = |it: &&&Witness| {
        it.memory_bytes >= it.first_memory_bytes + 32 * MIB
            && it.memory_bytes > old + old / 2 + 64 * MIB
    };
    let leaking = case.new_nodes.iter().filter(leaks);
    let worst = leaking
        .max_by_key(|it| it.memory_bytes)
        .filter(|_| old > 0)?;
    Some(Reason::Memory {
        node: worst.node.clone(),
        from_mib: worst.first_memory_bytes / MIB,
        to_mib: worst.memory_bytes / MIB,
        old_mib: old / MIB,
    })
}

fn idle(case: &Case<'_>, comparison: &Comparison) -> Option<Reason> {
    let others = comparison.old.requests;
    let are_busy = !case.old_nodes.is_empty() && others >= ENOUGH * case.old_nodes.len() as u64;
    let all_idle = comparison.new.requests == 0;
    let is_idle = |it: &&&Witness| {
        let has_none = it.samples > 0 && it.requests == 0;
        has_none && (it.expects_traffic || all_idle) && !(case.is_drained)(it.node.id)
    };
    let idle = case.new_nodes.iter().find(is_idle).filter(|_| are_busy)?;
    Some(Reason::NoTraffic {
        node: idle.node.clone(),
        others,
    })
}

/// None where the change fails less: it may be the fix.
fn outage(pooled: &Pair) -> Option<Reason> {
    let [old, new] = shares([pooled[0].figures(), pooled[1].figures()], |it| it.errors);
    let fails = |it: Share| it.some >= LEAST && it.part() >= OUTAGE;
    let is_shared = fails(new) && fails(old) && !old.exceeds(new, MORE_ERRORS);
    is_shared.then_some(Reason::Backend { new, old })
}
