//! What an operator would be angry to find hidden behind "all nodes answer": requests that fail or are refused since a version,
//! traffic that stays away, gateways that restart by themselves, nodes that serve and tell nothing. Decided from the minutes of the
//! statistics and from the versions, and from nothing else.

mod gone;
mod recent;
mod served;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::series::{Kind, MINUTE_MS, NO_ROUTE, Packed, SeriesKey, Tier, floor};
use crate::{ClusterState, FleetName, Millis, NodeId, NodeState};
use gone::Present;
pub use gone::{Endpoints, ReadEndpoints};
use recent::{Count, Recent};
use served::{Course, TOTAL};

/// How many minutes back failing requests and restarts are looked for.
const MINUTES: u64 = 10;
/// A node that has been active for so long without any statistics is silent.
const SILENT_MS: u64 = 3 * MINUTE_MS;
/// A run of bad minutes is followed back so far.
const SINCE_MINUTES: u64 = 60;
/// Endpoints, backends and nodes that are told of one fleet, the worst first.
const MAX_EACH: usize = 3;

/// From where on something is told. `None` and 0: never.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct HealthLimits {
    /// Share of a fleet's requests that are answered 500 and above, 0 to 1.
    pub errors: Option<f64>,
    /// The same of one endpoint, of one node, and of the calls to one backend: each is small, so chance plays more.
    pub errors_each: Option<f64>,
    /// Fewer failures than these are chance.
    pub least_errors: u64,
    /// Restarts of one gateway in ten minutes that nobody ordered.
    pub restarts: u64,
}

impl Default for HealthLimits {
    fn default() -> Self {
        Self {
            errors: Some(0.01),
            errors_each: Some(0.25),
            least_errors: 5,
            restarts: 3,
        }
    }
}

impl HealthLimits {
    fn is_bad(&self, count: Count, limit: Option<f64>) -> bool {
        let limit = limit.filter(|limit| *limit > 0.0);
        limit.is_some_and(|limit| {
            count.failed >= self.least_errors.max(1)
                && count.failed as f64 >= limit * count.all as f64
        })
    }
}

/// What is wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Symptom {
    /// Requests to the whole fleet fail; the endpoint with the most failures is named.
    Fleet {
        requests: u64,
        failed: u64,
        worst: Option<(String, String)>,
    },
    /// Requests to one endpoint (path, method) fail.
    Endpoint {
        name: (String, String),
        requests: u64,
        failed: u64,
    },
    /// Calls to one backend (host, URL pattern) fail, though the gateway may answer without it.
    Backend {
        name: (String, String),
        requests: u64,
        failed: u64,
    },
    /// Requests to one node fail.
    Node {
        id: NodeId,
        requests: u64,
        failed: u64,
    },
    /// The gateway of a node has restarted by itself.
    Restarts { id: NodeId, restarts: u64 },
    /// Active nodes that have told no statistics.
    Silent { nodes: Vec<NodeId> },
    /// Clients ask for endpoints that a version took away; the one that they ask for most is named.
    Gone {
        requests: u64,
        missed: u64,
        worst: (String, String),
    },
    /// Requests to the whole fleet, or to one endpoint, are answered with 4xx since a version, and were not before.
    Refused {
        whole: bool,
        /// That one, or the fleet's worst.
        endpoint: Option<(String, String)>,
        requests: u64,
        refused: u64,
    },
    /// Steady traffic fell to a fraction with a version: requests a minute before, and at present.
    Fallen { before: u64, at_present: u64 },
}

/// One thing that is wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub fleet: FleetName,
    /// Since when it has been so without a break, an hour back at most.
    pub since_ms: Millis,
    /// The version with which it began, where it began with one.
    pub version: Option<u64>,
    pub symptom: Symptom,
}

/// What [`examine`] found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// All that is wrong, fleet by fleet, the gravest of each first.
    pub findings: Vec<Finding>,
    /// The version that each fleet would go back to.
    pub back: BTreeMap<FleetName, u64>,
    /// Fleets whose newest version is known to serve well: there is no need to go back.
    pub well: BTreeSet<FleetName>,
}

/// Looks at every fleet.
pub fn examine(
    state: &ClusterState,
    limits: &HealthLimits,
    endpoints: &ReadEndpoints<'_>,
    now: Millis,
) -> Health {
    let mut out = Health::default();
    for fleet in state.fleets() {
        let look = Look {
            state,
            limits,
            endpoints,
            fleet: &fleet.name,
            minute: floor(now, MINUTE_MS),
            now,
        };
        let spans = look.spans();
        let course = Course::of(&look, &spans);
        let back = match &course {
            Some(course) => course.back,
            None => look.back(&[], &[]),
        };
        // While the newest version is not the serving one, there is no other way back.
        let serving = state.serving_version(&fleet.name);
        let back = if serving == fleet.newest {
            back
        } else {
            Some(serving)
        };
        out.back.extend(back.map(|back| (fleet.name.clone(), back)));
        let before = out.findings.len();
        look.errors(course.as_ref(), &mut out.findings);
        look.nodes(&mut out.findings);
        look.silent(&mut out.findings);
        if look.is_well(course.as_ref(), &out.findings[before..]) {
            out.well.insert(fleet.name.clone());
        }
    }
    out
}

/// One fleet at one time.
struct Look<'a> {
    state: &'a ClusterState,
    limits: &'a HealthLimits,
    endpoints: &'a ReadEndpoints<'a>,
    fleet: &'a FleetName,
    /// The one that is open.
    minute: Millis,
    now: Millis,
}

impl Look<'_> {
    /// Starts of the minutes that are looked at, the newest first.
    fn minutes(&self) -> impl Iterator<Item = Millis> {
        let minute = self.minute;
        (0..MINUTES).map_while(move |back| minute.checked_sub(back * MINUTE_MS))
    }

    fn found(&self, since_ms: Millis, version: Option<u64>, symptom: Symptom) -> Finding {
        Finding {
            fleet: self.fleet.clone(),
            since_ms,
            version,
            symptom,
        }
    }

    /// Whether the newest version serves well everywhere, and no trouble that a version began is left.
    fn is_well(&self, course: Option<&Course<'_>>, found: &[Finding]) -> bool {
        let Some(newest) = self.state.newest_version(self.fleet) else {
            return false;
        };
        let nodes = self.state.nodes_of(self.fleet);
        let mut active = nodes.filter(|node| node.state == NodeState::Active);
        course.is_some_and(|course| course.is_well && course.present() == newest.number)
            && !active.any(|node| node.refusal_of(newest.number).is_some())
            && found.iter().all(|it| it.version.is_none())
    }

    /// What became of the requests.
    fn errors(&self, course: Option<&Course<'_>>, out: &mut Vec<Finding>) {
        let windows = self.minutes().filter_map(|start| {
            let key = SeriesKey::of_fleet(Tier::FleetMinute, start, self.fleet);
            Some((start, self.state.series(&key)?))
        });
        let windows: Vec<_> = windows.collect();
        let present = self.present_endpoints();
        self.refused(course, &present, &windows, out);
        self.failed(course, &present, &windows, out);
    }

    /// Requests that are refused since a version, or stay away.
    fn refused(
        &self,
        course: Option<&Course<'_>>,
        present: &Present,
        windows: &[(Millis, Packed)],
        out: &mut Vec<Finding>,
    ) {
        let gone = self.gone(present, windows);
        let missed = gone.iter().map(|(_, _, symptom)| match symptom {
            Symptom::Gone { missed, .. } => *missed,
            _ => 0,
        });
        let missed: u64 = missed.sum();
        let gone = gone.into_iter();
        out.extend(gone.map(|(since, version, symptom)| self.found(since, Some(version), symptom)));
        let Some(course) = course else { return };
        let since = |number| {
            let version = self.state.version(self.fleet, number);
            version.map_or(self.minute, |version| version.published_ms)
        };
        if let Some((version, before)) = course.fell() {
            let at_present = course.now.per_minute();
            let symptom = Symptom::Fallen { before, at_present };
            out.push(self.found(since(version), Some(version), symptom));
        }
        let endpoints = course.now.endpoints();
        let endpoints = endpoints.filter(|(_, path, method)| present.has((path, method)));
        let mut refused: Vec<_> = endpoints
            .filter_map(|name| Some((course.refuses(name)?, name, course.now.get(name))))
            .collect();
        refused.sort_by_key(|(_, _, count)| std::cmp::Reverse(count.refused));
        refused.truncate(MAX_EACH);
        // Where endpoints are gone, the fleet's refusals are theirs. A node that was started anew has forgotten their names.
        let is_theirs = missed * 2 >= course.now.get(TOTAL).refused;
        let whole = course.refuses(TOTAL).filter(|_| missed == 0 || !is_theirs);
        if let Some(version) = whole {
            refused.truncate(1);
            let worst = refused.first().map(|(_, name, _)| *name);
            refused = vec![(version, worst.unwrap_or(TOTAL), course.now.get(TOTAL))];
        }
        for (version, (_, path, method), count) in refused {
            let symptom = Symptom::Refused {
                whole: whole.is_some(),
                endpoint: (!path.is_empty()).then(|| (path.to_owned(), method.to_owned())),
                requests: count.all,
                refused: count.refused,
            };
            out.push(self.found(since(version), Some(version), symptom));
        }
    }

    fn failed(
        &self,
        course: Option<&Course<'_>>,
        present: &Present,
        windows: &[(Millis, Packed)],
        out: &mut Vec<Finding>,
    ) {
        let mut recent = Recent::default();
        for (start, window) in windows {
            recent.add(self.minute - start, window);
        }
        let began = |name, limit| {
            let is_bad = |count| self.limits.is_bad(count, limit);
            course.and_then(|course| course.began(name, is_bad))
        };
        let fleet_is_bad = self.limits.is_bad(recent.total, self.limits.errors);
        if fleet_is_bad {
            let since = self.since(Kind::Total, ("", ""), self.limits.errors);
            let symptom = Symptom::Fleet {
                requests: recent.total.all,
                failed: recent.total.failed,
                worst: recent.most_failed(),
            };
            out.push(self.found(since, began(TOTAL, self.limits.errors), symptom));
        }
        let limit = self.limits.errors_each;
        for kind in [Kind::Endpoint, Kind::Backend] {
            let mut bad: Vec<_> = recent.of(kind).collect();
            bad.retain(|(name, count)| {
                let ends = match kind {
                    Kind::Backend => course.is_some_and(|it| it.has_left(*name)),
                    // No request without a route succeeds, so their share counts only for the fleet and the node.
                    _ => name.0 == NO_ROUTE || !present.has(*name),
                };
                self.limits.is_bad(*count, limit) && !ends
            });
            bad.sort_by_key(|(_, count)| std::cmp::Reverse(count.failed));
            bad.truncate(MAX_EACH);
            // The fleet's own finding names an endpoint already.
            bad.retain(|(name, _)| {
                !(fleet_is_bad && kind == Kind::Endpoint && recent.is_most_failed(name))
            });
            for ((first, second), count) in bad {
                let since = self.since(kind, (first, second), limit);
                let name = (first.to_owned(), second.to_owned());
                let (requests, failed) = (count.all, count.failed);
                let symptom = match kind {
                    Kind::Backend => Symptom::Backend {
                        name,
                        requests,
                        failed,
                    },
                    _ => Symptom::Endpoint {
                        name,
                        requests,
                        failed,
                    },
                };
                let version = began((kind, first, second), limit);
                out.push(self.found(since, version, symptom));
            }
        }
    }

    /// Start of the first of the minutes that have been bad in a row.
    fn since(&self, kind: Kind, (first, second): (&str, &str), limit: Option<f64>) -> Millis {
        let mut since = self.minute;
        for back in 0..SINCE_MINUTES {
            let Some(start) = self.minute.checked_sub(back * MINUTE_MS) else {
                break;
            };
            let key = SeriesKey::of_fleet(Tier::FleetMinute, start, self.fleet);
            let window = self.state.series(&key);
            let cells = (window.as_ref()).and_then(|window| window.find(kind, first, second));
            let count = cells.map(|cells| Count::of(&cells)).unwrap_or_default();
            let bad = limit.is_some_and(|limit| {
                count.failed > 0 && count.failed as f64 >= limit * count.all as f64
            });
            match bad {
                true => since = start,
                // The open minute, and the one before for late samples, may have nothing yet.
                false if back < 2 && count.all == 0 => {}
                false => break,
            }
        }
        since
    }

    /// Nodes that fail where others do not, and gateways that restart.
    fn nodes(&self, out: &mut Vec<Finding>) {
        let nodes = self.state.nodes();
        let active = nodes.filter(|it| it.fleet == *self.fleet && it.state == NodeState::Active);
        let mut failing = Vec::new();
        let mut restarting = Vec::new();
        let mut all = 0;
        for node in active {
            all += 1;
            let (mut count, mut restarts, mut first) = (Count::default(), 0, self.minute);
            for start in self.minutes() {
                let key = SeriesKey::of_node(Tier::NodeMinute, start, self.fleet, node.id);
                let Some(window) = self.state.series(&key) else {
                    continue;
                };
                if recent::is_looked_at(self.minute - start, count)
                    && let Some(cells) = window.find(Kind::Total, "", "")
                {
                    count += Count::of(&cells);
                }
                if window.header().restarts > 0 {
                    restarts += window.header().restarts;
                    first = start;
                }
            }
            if self.limits.is_bad(count, self.limits.errors_each) {
                failing.push((node.id, count));
            }
            if self.limits.restarts > 0 && restarts >= self.limits.restarts {
                restarting.push((node.id, restarts, first));
            }
        }
        // What all of them do is told of the fleet.
        if failing.len() < all {
            failing.sort_by_key(|(_, count)| std::cmp::Reverse(count.failed));
            for (id, count) in failing.into_iter().take(MAX_EACH) {
                let symptom = Symptom::Node {
                    id,
                    requests: count.all,
                    failed: count.failed,
                };
                out.push(self.found(self.minute, None, symptom));
            }
        }
        for (id, restarts, since) in restarting.into_iter().take(MAX_EACH) {
            out.push(self.found(since, None, Symptom::Restarts { id, restarts }));
        }
    }

    fn silent(&self, out: &mut Vec<Finding>) {
        let nodes = self.state.nodes();
        let late = nodes.filter_map(|node| {
            let here = node.fleet == *self.fleet && node.state == NodeState::Active;
            let begun = node.reported_until_ms.unwrap_or(0).max(node.state_since_ms);
            let begun = begun.max(node.joined_ms);
            (here && self.now.saturating_sub(begun) >= SILENT_MS).then_some((begun, node.id))
        });
        let late: Vec<_> = late.collect();
        if let Some(since) = late.iter().map(|(begun, _)| *begun).min() {
            let nodes = late.into_iter().map(|(_, id)| id).collect();
            out.push(self.found(since, None, Symptom::Silent { nodes }));
        }
    }
}
