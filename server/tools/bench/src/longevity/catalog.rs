//! Plans what the leader stores for a fleet's catalogue: endpoints, last requests and keys' usage.

use std::collections::BTreeMap;

use krakend_domain::{
    AccessChange, AccessCommand, ClusterState, Command, CountedEndpoint, DAY_MS, Day, FleetName,
    Millis, UsageBatch, UsageCounts, UsageSlot,
};

use crate::commands::digest_of;
use crate::traffic::NodeTraffic;

const CALLERS: usize = 40;
const ENDPOINTS_PER_CALLER: usize = 5;
const DAILY_COUNTS: UsageCounts = UsageCounts {
    requests: 1_000,
    errors: 10,
    rejections: 2,
};

pub struct CatalogWorkload<'a> {
    pub state: &'a ClusterState,
    pub fleet: &'a FleetName,
    /// Has the endpoints of the serving version.
    pub traffic: &'a NodeTraffic,
    pub now_ms: Millis,
}

impl CatalogWorkload<'_> {
    pub fn index_serving_version(&self) -> Vec<Command> {
        let Some(version) = self.state.next_version_to_index(self.fleet) else {
            return Vec::new();
        };
        let digests = self
            .traffic
            .paths()
            .map(|path| (CountedEndpoint::new("GET", &path), digest_of(&path)))
            .collect();
        self.state
            .plan_index(self.fleet, version.number, &digests)
            .into_iter()
            .map(|command| command.in_fleet(self.fleet))
            .collect()
    }

    pub fn record_last_requests(&self) -> Vec<Command> {
        let from_ms = self.now_ms - 2 * DAY_MS;
        let traffic = self.state.fleet_traffic(self.fleet, from_ms, self.now_ms);
        self.state
            .plan_last_requests(self.fleet, &traffic, self.now_ms)
            .into_iter()
            .map(|command| command.in_fleet(self.fleet))
            .collect()
    }

    /// Records a whole day's usage at once.
    pub fn record_key_usage(&self) -> Command {
        let paths: Vec<String> = self.traffic.paths().collect();
        let mut batches = BTreeMap::<UsageSlot, UsageBatch>::new();
        for caller in 0..CALLERS {
            let name = format!("partner-{caller}");
            let slot = UsageSlot::of(Some(&name), Day::of(self.now_ms));
            let batch = batches.entry(slot).or_default();
            for path in paths.iter().cycle().skip(caller).take(ENDPOINTS_PER_CALLER) {
                let endpoint = CountedEndpoint::new("GET", path);
                batch.add(Some(&name), Some(endpoint), DAILY_COUNTS);
            }
        }
        Command::Access(Box::new(AccessCommand {
            fleet: self.fleet.clone(),
            change: AccessChange::RecordDailyUsage(batches.into_iter().collect()),
            by: String::new(),
        }))
    }
}
