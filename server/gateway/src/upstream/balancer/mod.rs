//! Chooses the host for a call. Hosts take turns, and one that is down or clearly busier is passed over.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::SystemTime;

use arc_swap::{ArcSwap, Guard};
use tokio::time::{Instant, timeout_at};

use super::client::BackendCallError;
use super::client::attempt::HostFailure;
use super::hosts::{BackendHost, BackendHosts};
use super::targets::{Target, TargetFactory, TargetList};
use crate::base::backend_labels::host_label;

/// A busy host is compared with this many others, so that a long list costs no more than a short one.
const MAX_COMPARISONS: usize = 8;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BalancingStrategy {
    #[default]
    Adaptive,
    /// Strict turns, as in KrakenD.
    RoundRobin,
}

/// A backend host that is passed over because it fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EjectedHost {
    /// The host's address as it appears in the statistics, such as `http://10.0.0.1:8000`. For one of
    /// several addresses of a name it is like `http://orders:8000 (10.0.0.1)`.
    pub host: String,
    /// A description of the failure that caused the ejection.
    pub reason: String,
    /// When the host was first ejected. Further ejections without a recovery in between do not change this.
    pub since: SystemTime,
}

/// The balancer of one backend.
pub struct Balancer {
    pub hosts: BackendHosts,
    pub strategy: BalancingStrategy,
    pub factory: TargetFactory,
    targets: ArcSwap<TargetList>,
    cursor: AtomicUsize,
    /// Spreads the turns that hosts miss, without shifting the turns of the others.
    spare_cursor: AtomicUsize,
}

/// The targets that failover rules out for one attempt.
pub struct Exclusions<'a> {
    pub is_retry: bool,
    /// Whether the request may go to a target at all.
    pub is_allowed: &'a (dyn Fn(&Target) -> bool + 'a),
    /// An ejected target is chosen only if no other is left.
    pub is_ejected: &'a (dyn Fn(&Target) -> bool + 'a),
}

impl Balancer {
    pub fn new(hosts: BackendHosts, strategy: BalancingStrategy, factory: TargetFactory) -> Self {
        Self {
            targets: ArcSwap::from_pointee(factory.list(hosts.known())),
            hosts,
            strategy,
            factory,
            cursor: AtomicUsize::new(0),
            spare_cursor: AtomicUsize::new(0),
        }
    }

    /// The targets of these hosts, with the addresses that are known now.
    pub fn targets(&self, hosts: &Arc<[Arc<BackendHost>]>) -> Guard<Arc<TargetList>> {
        let known = self.targets.load();
        if known.is_current(hosts, &self.factory.client) {
            return known;
        }
        let targets = Arc::new(self.factory.list(hosts.clone()));
        self.targets.store(targets.clone());
        Guard::from_inner(targets)
    }

    /// Looks the hosts' names up where that is due. It waits only briefly, so that a name that does not resolve delays no other
    /// host.
    pub async fn refresh_names(&self, hosts: &[Arc<BackendHost>], deadline: Instant) {
        let client = &self.factory.client;
        let destinations = hosts.iter().filter_map(|host| host.destination(client));
        let lookups: Vec<_> = destinations
            .filter_map(|destination| destination.addresses.refresh_if_due(client.dns_max_age()))
            .collect();
        for lookup in lookups {
            let _ = timeout_at(deadline, lookup.wait_briefly()).await;
        }
    }

    /// The targets, after the lookups that are due.
    pub async fn resolve(&self, deadline: Instant) -> Result<Arc<TargetList>, BackendCallError> {
        let hosts = self.hosts.all(deadline).await?;
        self.refresh_names(&hosts, deadline).await;
        Ok(Guard::into_inner(self.targets(&hosts)))
    }

    pub fn advance_cursor(&self) -> usize {
        self.cursor.fetch_add(1, Relaxed)
    }

    pub fn choose<'l>(
        &self,
        targets: &'l TargetList,
        exclusions: &Exclusions<'_>,
        now: Instant,
    ) -> Option<&'l Arc<Target>> {
        if exclusions.is_retry {
            let substitute = self.substitute(targets, exclusions, now)?;
            return Some(self.unless_busier(substitute, targets, exclusions, now));
        }
        let in_turn = targets.turn(self.advance_cursor())?;
        let is_adaptive = self.strategy == BalancingStrategy::Adaptive;
        let load = in_turn.load(now);
        let is_ejected = (exclusions.is_ejected)(in_turn);
        let mut chosen = in_turn;
        if is_ejected || (is_adaptive && load.is_down) {
            if !is_ejected && in_turn.take_probe(now) {
                return Some(in_turn);
            }
            chosen = self.substitute(targets, exclusions, now)?;
        } else if load.is_prompt() && in_turn.has_room() {
            return Some(in_turn);
        }
        Some(self.unless_busier(chosen, targets, exclusions, now))
    }

    /// The best of the allowed targets. Equally good ones take turns.
    fn substitute<'l>(
        &self,
        targets: &'l TargetList,
        exclusions: &Exclusions<'_>,
        now: Instant,
    ) -> Option<&'l Arc<Target>> {
        let is_adaptive = self.strategy == BalancingStrategy::Adaptive;
        // The flaws of a target, the worst first. The arrays compare in that order.
        let rank = |target: &Target| {
            let load = target.load(now);
            [
                (exclusions.is_ejected)(target),
                is_adaptive && load.is_down,
                target.is_standby,
                is_adaptive && load.has_failed,
                is_adaptive && exclusions.is_retry && !load.has_responded,
            ]
        };
        let allowed = targets
            .all()
            .iter()
            .filter(|target| (exclusions.is_allowed)(target));
        let best = allowed.min_by_key(|target| rank(target))?;
        let best_rank = rank(best);
        let is_as_good =
            |target: &Target| (exclusions.is_allowed)(target) && rank(target) <= best_rank;
        let cursor = self.spare_cursor.fetch_add(1, Relaxed);
        targets.eligible_turn(cursor, is_as_good).or(Some(best))
    }

    /// Returns another target if `candidate` is at its limit or clearly busier, and is not due for a probe.
    fn unless_busier<'l>(
        &self,
        candidate: &'l Arc<Target>,
        targets: &'l TargetList,
        exclusions: &Exclusions<'_>,
        now: Instant,
    ) -> &'l Arc<Target> {
        if self.strategy == BalancingStrategy::RoundRobin {
            return candidate;
        }
        let load = candidate.load(now);
        let is_full = !candidate.has_room();
        let is_better = |other: &Arc<Target>| {
            if Arc::ptr_eq(other, candidate) || !other.has_room() {
                return false;
            }
            let other_load = other.load(now);
            let relative_weight = candidate.weight / other.weight;
            let is_less_busy = if is_full {
                !other_load.has_failed
            } else {
                load.is_clearly_busier_than(&other_load, relative_weight)
            };
            is_less_busy && (exclusions.is_allowed)(other) && !(exclusions.is_ejected)(other)
        };
        let start = self.spare_cursor.load(Relaxed);
        let steps = targets.cycle_length().min(MAX_COMPARISONS);
        for cursor in start..start + steps {
            let Some(other) = targets.turn(cursor).filter(|other| is_better(other)) else {
                continue;
            };
            if !is_full && candidate.take_probe(now) {
                return candidate;
            }
            self.spare_cursor.store(cursor + 1, Relaxed);
            return other;
        }
        if steps < targets.cycle_length() {
            self.spare_cursor.store(start + steps, Relaxed);
        }
        candidate
    }

    /// The targets that have stopped responding while others take their turns, and the addresses that accept no connection.
    pub fn avoided_hosts(&self) -> Vec<EjectedHost> {
        let hosts = self.hosts.known();
        let targets = self.targets(&hosts);
        let mut avoided = Vec::new();
        if self.strategy == BalancingStrategy::Adaptive {
            let outages = targets.all().iter().filter_map(|target| {
                let outage = target.reported_outage(Instant::now())?;
                Some(EjectedHost {
                    host: host_label(&target.key),
                    reason: outage.cause.to_string(),
                    since: outage.since,
                })
            });
            avoided.extend(outages);
            if avoided.len() == targets.all().len() {
                avoided.clear();
            }
        }
        for host in &*hosts {
            let Some(destination) = host.destination(&self.factory.client) else {
                continue;
            };
            avoided.extend(
                destination
                    .unreachable()
                    .iter()
                    .map(|unreachable| EjectedHost {
                        host: host.address_label(unreachable.address),
                        reason: HostFailure::Unreachable.to_string(),
                        since: unreachable.since,
                    }),
            );
        }
        avoided
    }
}
