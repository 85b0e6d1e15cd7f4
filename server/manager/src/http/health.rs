//! What is wrong with the traffic, as alarms. Decided by `krakend_domain::examine`; here it gets its words.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use krakend_api as api;
use krakend_domain::{
    ClusterState, FleetName, HealthFinding, HealthSymptom, MINUTE_MS, NodeId, WindowTier,
    check_health,
};

use super::{Api, endpoints::Known};
use crate::clock;

/// Statistics that were not passed on for so long are an alarm.
const EXPORT_BEHIND_MS: u64 = 5 * MINUTE_MS;

/// Looking takes at most such a part of the time: many versions of many endpoints are much to read.
const PART: u32 = 20;

/// What was found a moment ago: every open page and every poll asks for it.
#[derive(Debug, Default)]
pub struct Cached(Mutex<Seen>);

#[derive(Debug, Default)]
struct Seen {
    /// When to look again.
    next: Option<Instant>,
    /// The state's generation when it was examined: a rollback right after a publication must not get the earlier target.
    generation: u64,
    alarms: Vec<api::Alarm>,
    back: BTreeMap<FleetName, u64>,
    well: BTreeSet<FleetName>,
    endpoints: Known,
}

/// Requests that fail or stay away, gateways that restart, nodes and exports that are silent.
pub fn alarms(api: &Api, state: &ClusterState) -> Vec<api::Alarm> {
    seen(api, state, |seen| seen.alarms.clone())
}

/// The version that each fleet would go back to: the last that served well.
pub fn back(api: &Api, state: &ClusterState) -> BTreeMap<FleetName, u64> {
    seen(api, state, |seen| seen.back.clone())
}

/// Fleets whose newest version serves well.
pub fn well(api: &Api, state: &ClusterState) -> BTreeSet<FleetName> {
    seen(api, state, |seen| seen.well.clone())
}

fn seen<T>(api: &Api, state: &ClusterState, take: fn(&Seen) -> T) -> T {
    let mut cached = (api.shared.health.0.lock()).unwrap_or_else(PoisonError::into_inner);
    let began = Instant::now();
    let generation = state.meta().generation;
    if generation > cached.generation || cached.next.is_none_or(|next| began >= next) {
        let now = clock::now_ms();
        let endpoints = RefCell::new(std::mem::take(&mut cached.endpoints));
        let read = |version: &_| endpoints.borrow_mut().of(version);
        let health = check_health(state, &api.settings.health, &read, now);
        let found = health.findings.iter();
        let mut alarms: Vec<_> = found
            .map(|it| alarm(state, it, health.rollback_targets.get(&it.fleet)))
            .collect();
        if api.settings.influx.is_some() {
            alarms.extend(export(state, now));
        }
        let pause = Duration::from_secs(1).max(began.elapsed() * PART);
        *cached = Seen {
            next: Some(began + pause),
            generation,
            alarms,
            back: health.rollback_targets,
            well: health.healthy_fleets,
            endpoints: endpoints.into_inner(),
        };
    }
    take(&cached)
}

fn alarm(state: &ClusterState, found: &HealthFinding, back: Option<&u64>) -> api::Alarm {
    let fleet = &found.fleet;
    // The subject first: narrow places show the beginning alone.
    let (kind, message) = match &found.symptom {
        HealthSymptom::Fleet {
            requests,
            failed,
            worst,
        } => {
            let worst = worst.as_ref().map_or(String::new(), |(path, method)| {
                format!(", most at {method} {path}")
            });
            let share = share(*failed, *requests, "requests");
            ("requests-failing", format!("fleet {fleet}: {share}{worst}"))
        }
        HealthSymptom::Endpoint {
            name: (path, method),
            requests,
            failed,
        } => {
            let share = share(*failed, *requests, "requests");
            (
                "endpoint-failing",
                format!("{method} {path}: {share}, in fleet {fleet}"),
            )
        }
        HealthSymptom::Backend {
            name: (host, path),
            requests,
            failed,
        } => {
            let share = share(*failed, *requests, "calls");
            (
                "backend-failing",
                format!("{host}{path}: {share}, from fleet {fleet}"),
            )
        }
        HealthSymptom::Node {
            id,
            requests,
            failed,
        } => {
            let (name, share) = (name(state, *id), share(*failed, *requests, "requests"));
            (
                "node-failing",
                format!(
                    "{name}: {share}, unlike on other nodes of fleet {fleet}: `nodes log` shows why, `nodes drain` takes it out of traffic"
                ),
            )
        }
        HealthSymptom::Restarts { id, restarts } => (
            "gateway-restarting",
            format!(
                "{}: its gateway restarted {restarts} times in ten minutes without being asked to; `nodes log` shows why",
                name(state, *id)
            ),
        ),
        HealthSymptom::Silent { nodes } => {
            let named: Vec<_> = nodes.iter().take(5).map(|id| name(state, *id)).collect();
            let more = if nodes.len() > 5 { " and others" } else { "" };
            (
                "statistics-silent",
                format!(
                    "{}{more}: active in fleet {fleet}, but sending no statistics, so this traffic is not counted; `nodes log` shows why",
                    named.join(", ")
                ),
            )
        }
        HealthSymptom::RemovedEndpoints {
            requests,
            missed,
            worst: (path, method),
        } => {
            let share = part(*missed, *requests);
            (
                "endpoints-gone",
                format!(
                    "fleet {fleet}: {share} requests are for endpoints that are gone, most for {method} {path}"
                ),
            )
        }
        HealthSymptom::Rejected {
            fleet_wide: whole,
            endpoint,
            requests,
            rejected: refused,
        } => {
            let share = part(*refused, *requests);
            let named = endpoint.as_ref();
            let named = named.map(|(path, method)| format!("{method} {path}"));
            let named = named.unwrap_or_default();
            match (*whole, named.as_str()) {
                (false, _) => (
                    "endpoint-refusing",
                    format!("{named}: {share} requests are answered with 4xx, in fleet {fleet}"),
                ),
                (true, "") => (
                    "requests-refused",
                    format!("fleet {fleet}: {share} requests are answered with 4xx"),
                ),
                (true, _) => (
                    "requests-refused",
                    format!(
                        "fleet {fleet}: {share} requests are answered with 4xx, most at {named}"
                    ),
                ),
            }
        }
        HealthSymptom::TrafficDrop {
            before,
            current: at_present,
        } => (
            "traffic-fallen",
            format!(
                "fleet {fleet}: traffic fell to {} requests a minute, from {}",
                grouped(*at_present),
                grouped(*before)
            ),
        ),
    };
    let message = match found.version {
        Some(version) => format!("{message}; {}", since_version(fleet, version, back)),
        None => message,
    };
    api::Alarm {
        kind: kind.into(),
        message,
        since: clock::rfc3339(found.since_ms),
        fleet: Some(fleet.to_string()),
    }
}

/// With which version it began, and the way back, if there is one.
fn since_version(fleet: &FleetName, version: u64, back: Option<&u64>) -> String {
    let began = format!("it began with v{version}");
    let named = match *fleet == FleetName::default_fleet() {
        true => String::new(),
        false => format!(" --fleet {fleet}"),
    };
    back.map_or(began.clone(), |back| {
        format!("{began}; undo it with `krakend-cluster-manager config rollback {back}{named}`")
    })
}

/// `11.5 % of requests fail (230 of 2,000)`.
fn share(failed: u64, all: u64, what: &str) -> String {
    let percent = percent(failed, all);
    let (failed, all) = (grouped(failed), grouped(all));
    format!("{percent} % of {what} fail ({failed} of {all})")
}

/// `11.5 % of 2,000`.
fn part(some: u64, all: u64) -> String {
    format!("{} % of {}", percent(some, all), grouped(all))
}

fn percent(some: u64, all: u64) -> String {
    let percent = 100.0 * some as f64 / all.max(1) as f64;
    let percent = format!("{percent:.1}");
    percent.strip_suffix(".0").unwrap_or(&percent).to_owned()
}

/// `1,234,567`.
fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

fn name(state: &ClusterState, id: NodeId) -> String {
    let name = state.node_name(id);
    name.map_or_else(|| id.to_prefixed_string(), Into::into)
}

/// Minutes that should have been passed on and were not.
fn export(state: &ClusterState, now: u64) -> Option<api::Alarm> {
    let meta = state.series_meta();
    let since_ms = match meta.exported_until_ms {
        0 => {
            state
                .windows_from(WindowTier::FleetMinute, 0)
                .next()?
                .0
                .start_ms
        }
        until => until,
    };
    let behind = meta.folded_until_ms.min(now).saturating_sub(since_ms);
    (behind >= EXPORT_BEHIND_MS).then(|| api::Alarm {
        kind: "influx-behind".into(),
        message: format!(
            "statistics have not reached InfluxDB for {} minutes: the leader's log says why; nothing is lost while they are kept here",
            behind / MINUTE_MS
        ),
        since: clock::rfc3339(since_ms),
        fleet: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(fleet: &str, version: Option<u64>, symptom: HealthSymptom) -> (String, String) {
        let found = HealthFinding {
            fleet: fleet.parse().expect("a name"),
            since_ms: 0,
            version,
            symptom,
        };
        let alarm = alarm(&ClusterState::default(), &found, Some(&7));
        assert_eq!(alarm.fleet.as_deref(), Some(fleet));
        (alarm.kind, alarm.message)
    }

    #[test]
    fn an_alarm_begins_with_its_subject_and_tells_how_many_of_how_many() {
        let symptom = HealthSymptom::Fleet {
            requests: 2_000,
            failed: 230,
            worst: Some(("/a".into(), "GET".into())),
        };
        let (kind, message) = said("edge", None, symptom);
        assert_eq!(kind, "requests-failing");
        assert_eq!(
            message,
            "fleet edge: 11.5 % of requests fail (230 of 2,000), most at GET /a"
        );
        assert_eq!(share(7, 7, "calls"), "100 % of calls fail (7 of 7)");
        assert_eq!(grouped(1_234_567), "1,234,567");
    }

    #[test]
    fn what_began_with_a_version_names_it_and_the_command_that_goes_back() {
        let gone = || HealthSymptom::RemovedEndpoints {
            requests: 1_200,
            missed: 1_200,
            worst: ("/a".into(), "GET".into()),
        };
        let (kind, message) = said("default", Some(8), gone());
        assert_eq!(kind, "endpoints-gone");
        assert_eq!(
            message,
            "fleet default: 100 % of 1,200 requests are for endpoints that are gone, most for GET /a; it began with v8; undo it with `krakend-cluster-manager config rollback 7`"
        );
        let (_, message) = said("edge", Some(8), gone());
        assert!(
            message.ends_with("config rollback 7 --fleet edge`"),
            "{message}"
        );
    }
}
