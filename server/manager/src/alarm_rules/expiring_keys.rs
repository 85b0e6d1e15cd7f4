//! Announces the expiry of API keys that are in use, so that their holders get a new one in time.
//!
//! Each key has its own alarm. One for the whole fleet would never end, and so announce no further key.

use krakend_alerting::{ActiveAlarm, AlarmKind};
use krakend_domain::{
    AccessList, AccessRecord, ClusterState, FleetName, HOUR_MS, IncidentSubject, Millis,
};

use crate::clock::rfc3339;

const DAY_MS: u64 = 24 * HOUR_MS;
const MAX_NOTICE_MS: u64 = 14 * DAY_MS;
/// A short-lived key is announced in the last third of its life.
const LIFETIME_DIVISOR: u64 = 3;
/// Covers a job that runs once a month.
const IN_USE_PERIOD_MS: u64 = 35 * DAY_MS;
/// Keys that were imported together expire together. Further ones follow as these are replaced.
const MAX_ALARMS_PER_FLEET: usize = 20;
/// Bounds the time of one evaluation.
const MAX_KEYS_EXAMINED: usize = 20_000;

pub fn alarms(state: &ClusterState, now: Millis) -> Vec<ActiveAlarm> {
    let fleets = state.fleets().map(|fleet| &fleet.name);
    fleets
        .flat_map(|fleet| fleet_alarms(fleet, &state.access_list(fleet), now))
        .collect()
}

fn fleet_alarms(fleet: &FleetName, list: &AccessList, now: Millis) -> Vec<ActiveAlarm> {
    let mut names = Vec::new();
    let mut alarms = Vec::new();
    for key in list
        .keys_expiring(now, MAX_NOTICE_MS)
        .take(MAX_KEYS_EXAMINED)
    {
        let (Some(name), Some(expires_ms)) = (key.entry.key_name(), key.entry.expires_ms) else {
            continue;
        };
        let lifetime_ms = expires_ms.saturating_sub(key.created_ms);
        let notice_from_ms = expires_ms - MAX_NOTICE_MS.min(lifetime_ms / LIFETIME_DIVISOR);
        if now < notice_from_ms || names.contains(&name) || !is_in_use(list, key, now) {
            continue;
        }
        let description = format!(
            "the API key {name} of fleet {fleet} is in use, and expires at {}",
            rfc3339(expires_ms)
        );
        let advice = if successors(list, key).next().is_some() {
            ". It has a successor: ask its holder to change to that".to_owned()
        } else {
            format!(". Give its holder a new key with `api-keys rotate {name} --fleet {fleet}`")
        };
        let alarm = ActiveAlarm::new(
            AlarmKind::ApiKeyExpiring,
            notice_from_ms.max(key.entry.changed_ms),
            description,
        );
        alarms.push(
            alarm
                .fleet(fleet)
                .subject(IncidentSubject::ApiKey(name.to_owned()))
                .advice(&advice),
        );
        names.push(name);
        if alarms.len() == MAX_ALARMS_PER_FLEET {
            break;
        }
    }
    alarms
}

/// A key is out of use as soon as its holder has changed to a successor.
fn is_in_use(list: &AccessList, key: &AccessRecord, now: Millis) -> bool {
    let last_used_ms = |key: &AccessRecord| list.usage(&key.entry.digest).last_used_ms;
    let own_ms = last_used_ms(key);
    own_ms > now.saturating_sub(IN_USE_PERIOD_MS)
        && successors(list, key).all(|successor| last_used_ms(successor) <= own_ms)
}

fn successors<'l>(
    list: &'l AccessList,
    key: &'l AccessRecord,
) -> impl Iterator<Item = &'l AccessRecord> {
    let same_name = list.keys_named(key.entry.key_name().unwrap_or_default());
    let later = same_name.filter(|other| other.id > key.id && other.entry.cancelled_ms.is_none());
    later.map(AsRef::as_ref)
}
