//! Reads the usage of API keys. A query over all keys is slow for a large fleet, and belongs on a
//! blocking thread.

use std::collections::BTreeMap;

use super::callers::CallerView;
use super::{Day, DayRange, USAGE_SHARDS, UsageBlockKey, UsageCounts, UsageKind, UsageSlot};
use crate::{ClusterState, CountedEndpoint, EndpointRoute, FleetName, Millis};

/// The sum over several days.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PeriodUsage {
    pub counts: UsageCounts,
    pub last_day: Day,
}

/// The usage of the keys with one name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyActivity {
    /// Only the days with requests.
    pub days: BTreeMap<Day, UsageCounts>,
    pub endpoints: BTreeMap<CountedEndpoint, PeriodUsage>,
}

/// The keys that have called one endpoint.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallerSummary<'a> {
    pub keys: BTreeMap<&'a str, PeriodUsage>,
    /// The requests with keys that are not named.
    pub unnamed: u64,
    /// Whether the fleet had requests with keys for which the endpoint is unknown.
    pub has_unattributed: bool,
}

impl PeriodUsage {
    fn add(&mut self, day: Day, counts: UsageCounts) {
        self.counts.add(counts);
        self.last_day = self.last_day.max(day);
    }
}

fn slots(range: DayRange) -> impl Iterator<Item = UsageSlot> {
    let shards_of = |day| (0..USAGE_SHARDS).map(move |shard| UsageSlot { shard, day });
    range.days().flat_map(shards_of)
}

impl ClusterState {
    /// The time since which this kind of usage is stored. Less than its retention is known after an
    /// upgrade, and while it gives way to the budget.
    pub fn usage_known_since(&self, kind: UsageKind, now: Millis) -> Millis {
        let complete_since = self.usage_start.get(&kind).copied();
        let retained = Day::of(now).last(kind.retention_days());
        complete_since.unwrap_or(now).max(retained.first.start_ms())
    }

    /// The stored size of a slot, which an update rewrites.
    pub fn usage_slot_bytes(&self, fleet: &FleetName, slot: UsageSlot) -> usize {
        let keys = UsageKind::ALL.map(|kind| UsageBlockKey::new(kind, fleet, slot));
        let blocks = keys.iter().filter_map(|key| self.key_usage.get(key));
        blocks.map(|block| block.len()).sum()
    }

    fn stored_totals(&self, fleet: &FleetName, slot: UsageSlot) -> Vec<(&str, UsageCounts)> {
        let key = UsageBlockKey::new(UsageKind::Totals, fleet, slot);
        self.key_usage.read(&key)
    }

    fn stored_callers(&self, fleet: &FleetName, slot: UsageSlot) -> CallerView<'_> {
        let key = UsageBlockKey::new(UsageKind::Callers, fleet, slot);
        self.key_usage.read(&key)
    }

    /// The counts of each key that had requests, by its name.
    pub fn usage_by_key(&self, fleet: &FleetName, range: DayRange) -> BTreeMap<&str, UsageCounts> {
        let mut sums = BTreeMap::<_, UsageCounts>::new();
        for slot in slots(range) {
            for (name, counts) in self.stored_totals(fleet, slot) {
                sums.entry(name).or_default().add(counts);
            }
        }
        sums
    }

    pub fn key_activity(&self, fleet: &FleetName, name: &str, range: DayRange) -> KeyActivity {
        let mut activity = KeyActivity::default();
        for day in range.days() {
            let slot = UsageSlot::of(Some(name), day);
            if let Some(counts) = find_key(&self.stored_totals(fleet, slot), name) {
                activity.days.insert(day, counts);
            }
            for stored in self.stored_callers(fleet, slot).endpoints {
                if let Some(counts) = find_key(&stored.keys, name) {
                    let endpoint = CountedEndpoint::new(stored.method, stored.path);
                    activity
                        .endpoints
                        .entry(endpoint)
                        .or_default()
                        .add(day, counts);
                }
            }
        }
        activity
    }

    /// The callers of each of these endpoints, also under other names of its parameters.
    pub fn callers_of(
        &self,
        fleet: &FleetName,
        endpoints: &[CountedEndpoint],
        range: DayRange,
    ) -> BTreeMap<CountedEndpoint, CallerSummary<'_>> {
        let routes = endpoints.iter().map(CountedEndpoint::route);
        let mut summaries =
            BTreeMap::from_iter(routes.map(|route| (route, CallerSummary::default())));
        let mut has_unattributed = false;
        for slot in slots(range) {
            let table = self.stored_callers(fleet, slot);
            has_unattributed |= table.unattributed > 0;
            for stored in table.endpoints {
                let route = EndpointRoute::new(stored.method, stored.path);
                let Some(summary) = summaries.get_mut(&route) else {
                    continue;
                };
                summary.unnamed = summary.unnamed.saturating_add(stored.unnamed);
                for (name, counts) in stored.keys {
                    summary.keys.entry(name).or_default().add(slot.day, counts);
                }
            }
        }
        let mut callers = BTreeMap::new();
        for endpoint in endpoints {
            let mut summary = summaries
                .get(&endpoint.route())
                .cloned()
                .unwrap_or_default();
            summary.has_unattributed = has_unattributed;
            callers.insert(endpoint.clone(), summary);
        }
        callers
    }

    /// One day's counts of each key at each endpoint, sorted by both. The endpoint is `None` for the
    /// rest of a key's total.
    pub fn usage_by_endpoint(
        &self,
        fleet: &FleetName,
        day: Day,
    ) -> BTreeMap<(&str, Option<CountedEndpoint>), UsageCounts> {
        let mut rows = BTreeMap::new();
        let mut unlisted = self.usage_by_key(fleet, day.last(1));
        for slot in slots(day.last(1)) {
            for stored in self.stored_callers(fleet, slot).endpoints {
                let endpoint = CountedEndpoint::new(stored.method, stored.path);
                for (name, counts) in stored.keys {
                    rows.insert((name, Some(endpoint.clone())), counts);
                    unlisted
                        .entry(name)
                        .and_modify(|rest| rest.subtract(counts));
                }
            }
        }
        unlisted.retain(|_, rest| rest.requests > 0);
        rows.extend(
            unlisted
                .into_iter()
                .map(|(name, rest)| ((name, None), rest)),
        );
        rows
    }
}

fn find_key(rows: &[(&str, UsageCounts)], name: &str) -> Option<UsageCounts> {
    let index = rows
        .binary_search_by_key(&name, |(stored, _)| stored)
        .ok()?;
    let (_, counts) = rows[index];
    Some(counts)
}
