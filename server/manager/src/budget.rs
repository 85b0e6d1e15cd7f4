//! Reports the state's budget and the reach of the statistics, as API values and as alarms.

use krakend_alerting::{ActiveAlarm, AlarmKind};
use krakend_api as api;
use krakend_domain::{ClusterState, ManagerResource, Millis, StateBudget, WindowTier};

use crate::clock::rfc3339;

pub fn to_api(state: &ClusterState) -> api::Budget {
    let oldest_ms = |tier| state.oldest_window_key(tier).map(|key| key.start_ms);
    let minutes_ms = oldest_ms(WindowTier::FleetMinute);
    api::Budget {
        statistics_bytes: state.series_bytes(),
        statistics_max_bytes: state.series_meta().max_bytes,
        history_since: oldest_ms(WindowTier::FleetHour).or(minutes_ms).map(rfc3339),
        minutes_since: minutes_ms.map(rfc3339),
        unconfirmed: state.unconfirmed_budget().is_some(),
        plan: state.budget().map(plan_to_api),
    }
}

fn plan_to_api(budget: &StateBudget) -> api::BudgetPlan {
    api::BudgetPlan {
        state_bytes: budget.state_bytes,
        other_bytes: budget.other_bytes,
        statistics_bytes: budget.statistics_bytes,
        configured: budget.is_configured,
        manager: budget.bottleneck.manager.clone(),
        resource: match budget.bottleneck.resource {
            ManagerResource::Memory => api::BudgetResource::Memory,
            ManagerResource::Disk => api::BudgetResource::Disk,
        },
        resource_bytes: budget.bottleneck.bytes,
    }
}

pub fn alarms(state: &ClusterState, now_ms: Millis) -> Vec<ActiveAlarm> {
    let mut alarms = Vec::new();
    if let Some(budget) = state.unconfirmed_budget() {
        let description = format!(
            "statistics take {} MiB, more than the {} MiB that {} allows; they stop growing at {} MiB",
            state.series_bytes().div_ceil(1 << 20),
            budget.statistics_bytes >> 20,
            describe_cause(budget),
            state.series_meta().max_bytes >> 20
        );
        let is_disk = !budget.is_configured && budget.bottleneck.resource == ManagerResource::Disk;
        let remedy = if is_disk {
            "free or add disk space"
        } else {
            "raise that limit again"
        };
        let advice = format!(": {remedy}, or run `budget confirm` to delete the oldest history");
        alarms.push(ActiveAlarm::new(
            AlarmKind::BudgetUnconfirmed,
            now_ms,
            description + &advice,
        ));
    }
    if let Some(budget) = state.budget().filter(|budget| budget.is_full) {
        let description = format!(
            "versions, files, keys and other records fill a manager's memory or disk ({} MiB with the leader's caches), so new ones are refused: free or add disk space, add memory, lower `keep_versions`, or remove fleets",
            budget.other_bytes >> 20
        );
        alarms.push(ActiveAlarm::new(AlarmKind::StateFull, now_ms, description));
    }
    alarms
}

fn describe_cause(budget: &StateBudget) -> String {
    if budget.is_configured {
        return "`statistics_max_bytes`".into();
    }
    let resource = match budget.bottleneck.resource {
        ManagerResource::Memory => "memory",
        ManagerResource::Disk => "disk",
    };
    format!("the {resource} of {}", budget.bottleneck.manager)
}
