//! Alarms about unhealthy traffic. `krakend_domain::check_health` detects the problems, and this module formats the messages.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use krakend_domain::{
    ClusterState, FleetName, HealthFinding, HealthSymptom, MINUTE_MS, NodeId, OUTAGE_SHARE,
    RolloutChange, WindowTier, check_health,
};
use krakend_gateway::NO_ROUTE;

use crate::{
    alarm::ActiveAlarm,
    bundled_certificates::safe_version_before,
    clock,
    endpoints::{EndpointCache, impact},
    http::ApiContext,
};

const RECENT_REJECTION_MS: u64 = 2 * krakend_domain::MINUTE_MS;
/// An alarm is raised when the export of statistics lags by this much.
const MAX_EXPORT_LAG_MS: u64 = 5 * MINUTE_MS;

/// From this share of an endpoint's requests, the 4xx responses that began with a version are critical.
const LOCKOUT_SHARE: f64 = 0.9;

/// The refresh interval is at least this multiple of the last evaluation's duration, because evaluating many versions with many
/// endpoints is expensive.
const REFRESH_INTERVAL_FACTOR: u32 = 20;

/// Caches the latest health evaluation, because every open dashboard and every poll needs it.
#[derive(Debug, Default)]
pub struct HealthCache(Mutex<HealthSnapshot>);

#[derive(Debug, Default)]
struct HealthSnapshot {
    /// When the snapshot must be recomputed.
    refresh_at: Option<Instant>,
    /// The state's generation at the last evaluation. It invalidates the cache, so that a rollback right after a publication does
    /// not get an outdated target.
    generation: u64,
    alarms: Vec<ActiveAlarm>,
    rollback_targets: BTreeMap<FleetName, u64>,
    healthy_fleets: BTreeSet<FleetName>,
    endpoints: EndpointCache,
}

/// Alarms for failing requests, drops in traffic, restarting gateways, nodes that send no statistics and a lagging export.
pub fn alarms(api: &ApiContext, state: &ClusterState) -> Vec<ActiveAlarm> {
    with_snapshot(api, state, |snapshot| snapshot.alarms.clone())
}

/// The version that each fleet would roll back to: its last healthy one.
pub fn rollback_targets(api: &ApiContext, state: &ClusterState) -> BTreeMap<FleetName, u64> {
    with_snapshot(api, state, |snapshot| snapshot.rollback_targets.clone())
}

/// The fleets whose newest version is healthy.
pub fn healthy_fleets(api: &ApiContext, state: &ClusterState) -> BTreeSet<FleetName> {
    with_snapshot(api, state, |snapshot| snapshot.healthy_fleets.clone())
}

fn with_snapshot<T>(api: &ApiContext, state: &ClusterState, select: fn(&HealthSnapshot) -> T) -> T {
    let mut cached = (api.shared.health.0.lock()).unwrap_or_else(PoisonError::into_inner);
    let started = Instant::now();
    let generation = state.meta().generation;
    if generation > cached.generation
        || cached
            .refresh_at
            .is_none_or(|refresh_at| started >= refresh_at)
    {
        let now = clock::now_ms();
        let endpoints = RefCell::new(std::mem::take(&mut cached.endpoints));
        let endpoints_of = |version: &_| endpoints.borrow_mut().get(version);
        let listeners_differ =
            |old: &_, new: &_| impact(old, new, RolloutChange::Version).changes_listener();
        let live = |fleet: &_| api.nodes.sessions.live_statistics.steps_of(fleet);
        let health = check_health(
            state,
            &api.settings.health,
            &endpoints_of,
            &listeners_differ,
            &live,
            now,
        );
        let findings = health.findings.iter();
        let mut alarms: Vec<_> = findings
            .map(|it| {
                let target = it
                    .version
                    .and_then(|number| safe_version_before(state, &it.fleet, number, now));
                let mut alarm = to_alarm(state, it, target);
                let limits = api
                    .nodes
                    .sessions
                    .access
                    .exhausted_limits(&it.fleet, now.saturating_sub(RECENT_REJECTION_MS));
                alarm.observation.description +=
                    &name_exhausted_limit(&it.symptom, &limits).unwrap_or_default();
                alarm
            })
            .collect();
        if api.settings.influx.is_some() {
            alarms.extend(export_lag_alarm(state, now));
        }
        let interval = Duration::from_secs(1).max(started.elapsed() * REFRESH_INTERVAL_FACTOR);
        *cached = HealthSnapshot {
            refresh_at: Some(started + interval),
            generation,
            alarms,
            rollback_targets: health.rollback_targets,
            healthy_fleets: health.healthy_fleets,
            endpoints: endpoints.into_inner(),
        };
    }
    select(&cached)
}

/// Statistics do not tell a limit's 503 from a backend's, so the description says that a limit is involved.
fn name_exhausted_limit(symptom: &HealthSymptom, limits: &[String]) -> Option<String> {
    let (HealthSymptom::Endpoint {
        name: (path, method),
        ..
    }
    | HealthSymptom::Fleet {
        worst: Some((path, method)),
        ..
    }) = symptom
    else {
        return None;
    };
    let endpoint = format!("{method} {path}");
    let limit = limits.iter().find(|it| matches!(it.split(", ").next(), Some(owner) if owner == endpoint || owner == "service"))?;
    Some(format!(
        "; the max_rate of {limit} is rejecting requests, and removing it would pass them to the backends"
    ))
}

fn to_alarm(
    state: &ClusterState,
    finding: &HealthFinding,
    rollback_target: Option<u64>,
) -> ActiveAlarm {
    let fleet = &finding.fleet;
    // Each message starts with its subject, because narrow displays truncate it.
    let description = match &finding.symptom {
        HealthSymptom::Fleet {
            requests,
            failed,
            worst,
        } => {
            let worst = worst.as_ref().map_or(String::new(), |(path, method)| {
                if path == NO_ROUTE {
                    ", most before routing, as on a node that is starting or overloaded".into()
                } else {
                    format!(", most at {method} {path}")
                }
            });
            let share = format_failure_rate(*failed, *requests, "requests");
            format!("fleet {fleet}: {share}{worst}")
        }
        HealthSymptom::Endpoint {
            name: (path, method),
            requests,
            failed,
        } => {
            let share = format_failure_rate(*failed, *requests, "requests");
            format!("{method} {path}: {share}, in fleet {fleet}")
        }
        HealthSymptom::Abandoned {
            name: (path, method),
            requests,
            abandoned,
        } => {
            let share = format_share(*abandoned, *requests);
            format!(
                "{method} {path}: {share} clients give up before the response, in fleet {fleet}; a backend probably hangs for longer than they wait"
            )
        }
        HealthSymptom::Unauthorized {
            name: (path, method),
            requests,
            unauthorized,
        } => {
            let share = format_share(*unauthorized, *requests);
            format!(
                "{method} {path}: {share} requests get 401 where requests used to succeed, in fleet {fleet}; the key server may be down or have other keys, or a backend may reject the credentials"
            )
        }
        HealthSymptom::Redirected {
            name: (path, method),
            requests,
            redirected,
        } => format!(
            "{method} {path}: {} requests are redirected where requests used to be served, in fleet {fleet}; unless that is intended, look for a loop, as from ssl_redirect behind a balancer that terminates TLS",
            format_share(*redirected, *requests)
        ),
        HealthSymptom::Backend {
            name: (host, path),
            requests,
            failed,
        } => {
            let share = format_failure_rate(*failed, *requests, "calls");
            format!("{host}{path}: {share}, from fleet {fleet}")
        }
        HealthSymptom::Node {
            id,
            requests,
            failed,
        } => {
            let (name, share) = (
                node_name(state, *id),
                format_failure_rate(*failed, *requests, "requests"),
            );
            format!("{name}: {share}, unlike on other nodes of fleet {fleet}")
        }
        HealthSymptom::NodeHandshakes {
            id,
            requests,
            rejected,
        } => format!(
            "{}: {} requests fail in their TLS handshake, unlike on other nodes of fleet {fleet}; check the names and chain of its certificate, and the authorities that it trusts",
            node_name(state, *id),
            format_share(*rejected, *requests)
        ),
        HealthSymptom::Restarts { id, restarts, .. } => format!(
            "{}: its gateway restarted {restarts} times in ten minutes without being asked to",
            node_name(state, *id)
        ),
        HealthSymptom::CrashLoop { crashes, .. } => format!(
            "fleet {fleet}: {crashes} ephemeral nodes in turn vanished without a goodbye within ten minutes; they may be crashing or running out of memory"
        ),
        HealthSymptom::Silent { nodes } => {
            let names: Vec<_> = nodes
                .iter()
                .take(5)
                .map(|id| node_name(state, *id))
                .collect();
            let more = if nodes.len() > 5 { " and others" } else { "" };
            format!(
                "{}{more}: active in fleet {fleet}, but sending no statistics, so this traffic is not counted",
                names.join(", ")
            )
        }
        HealthSymptom::RemovedEndpoints {
            requests,
            missed,
            worst: (path, method),
        } => {
            let share = format_share(*missed, *requests);
            format!(
                "fleet {fleet}: {share} requests are for endpoints that are gone, most for {method} {path}"
            )
        }
        HealthSymptom::Rejected {
            endpoint: Some((path, _)),
            requests,
            rejected,
            ..
        } if path == NO_ROUTE => format!(
            "fleet {fleet}: {} requests fail in their TLS handshake, or use a protocol that the port does not; check the certificate's names and chain, and those of the clients",
            format_share(*rejected, *requests)
        ),
        HealthSymptom::Rejected {
            fleet_wide: whole,
            endpoint,
            requests,
            rejected: refused,
        } => {
            let share = format_share(*refused, *requests);
            let names = endpoint.as_ref();
            let names = names.map(|(path, method)| format!("{method} {path}"));
            let names = names.unwrap_or_default();
            match (*whole, names.as_str()) {
                (false, _) => {
                    format!("{names}: {share} requests are answered with 4xx, in fleet {fleet}")
                }
                (true, "") => format!("fleet {fleet}: {share} requests are answered with 4xx"),
                (true, _) => format!(
                    "fleet {fleet}: {share} requests are answered with 4xx, most at {names}"
                ),
            }
        }
        HealthSymptom::TrafficDrop {
            before,
            current: at_present,
        } => format!(
            "fleet {fleet}: traffic fell to {} requests a minute, from {}",
            format_thousands(*at_present),
            format_thousands(*before)
        ),
    };
    let advice = match finding.symptom {
        HealthSymptom::Node { .. } => {
            ": `nodes log` shows why, `nodes drain` takes it out of traffic"
        }
        HealthSymptom::Unauthorized { .. }
        | HealthSymptom::Restarts { .. }
        | HealthSymptom::Silent { .. } => "; `nodes log` shows why",
        _ => "",
    };
    let hint = finding.version.map(|version| {
        format!(
            "; {}",
            format_rollback_hint(fleet, version, rollback_target)
        )
    });
    let (key, value) = (finding.symptom.incident_key(fleet), finding.symptom.value());
    ActiveAlarm::new(&key.kind, finding.since_ms, description)
        .fleet(fleet)
        .subject(key.subject)
        .value(value)
        .version(finding.version)
        .critical_if(is_outage(&finding.symptom))
        .advice(advice)
        .advice(&hint.unwrap_or_default())
}

/// Whether a symptom is critical, although its kind is not always.
fn is_outage(symptom: &HealthSymptom) -> bool {
    let value = symptom.value();
    let reaches = |share: f64| {
        value
            .total
            .is_some_and(|total| value.count as f64 >= share * total as f64)
    };
    match symptom {
        HealthSymptom::Fleet { .. } | HealthSymptom::RemovedEndpoints { .. } => {
            reaches(OUTAGE_SHARE)
        }
        HealthSymptom::Rejected { .. } => reaches(LOCKOUT_SHARE),
        HealthSymptom::Restarts { is_fleet_wide, .. }
        | HealthSymptom::CrashLoop { is_fleet_wide, .. } => *is_fleet_wide,
        _ => false,
    }
}

/// Names the version with which the problem began, and the rollback command if there is a version to roll back to.
fn format_rollback_hint(fleet: &FleetName, version: u64, rollback_target: Option<u64>) -> String {
    let message = format!("it began with v{version}");
    let fleet_flag = if *fleet == FleetName::default_fleet() {
        String::new()
    } else {
        format!(" --fleet {fleet}")
    };
    rollback_target.map_or(message.clone(), |rollback_target| {
        format!("{message}; undo it with `krakend-cluster-manager config rollback {rollback_target}{fleet_flag}`")
    })
}

/// Formats a failure rate, such as `11.5 % of requests fail (230 of 2,000)`.
fn format_failure_rate(failed: u64, total: u64, noun: &str) -> String {
    let percent = percent(failed, total);
    let (failed, total) = (format_thousands(failed), format_thousands(total));
    format!("{percent} % of {noun} fail ({failed} of {total})")
}

/// Formats a share of a total, such as `11.5 % of 2,000`.
fn format_share(count: u64, total: u64) -> String {
    format!("{} % of {}", percent(count, total), format_thousands(total))
}

fn percent(count: u64, total: u64) -> String {
    let percent = 100.0 * count as f64 / total.max(1) as f64;
    let percent = format!("{percent:.1}");
    percent.strip_suffix(".0").unwrap_or(&percent).to_owned()
}

/// Formats a number with thousands separators, such as `1,234,567`.
fn format_thousands(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

fn node_name(state: &ClusterState, id: NodeId) -> String {
    let name = state.node_name(id);
    name.map_or_else(|| id.to_prefixed_string(), Into::into)
}

/// Raises an alarm if the export of statistics to InfluxDB is overdue.
fn export_lag_alarm(state: &ClusterState, now: u64) -> Option<ActiveAlarm> {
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
    let lag_ms = meta.folded_until_ms.min(now).saturating_sub(since_ms);
    (lag_ms >= MAX_EXPORT_LAG_MS).then(|| ActiveAlarm::new("influx-behind", since_ms, format!(
            "statistics have not reached InfluxDB for {} minutes: the leader's log says why; nothing is lost while they are kept here",
            lag_ms / MINUTE_MS
        )))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alarm_for(fleet: &str, version: Option<u64>, symptom: HealthSymptom) -> (String, String) {
        let finding = HealthFinding {
            fleet: fleet.parse().expect("a name"),
            since_ms: 0,
            version,
            symptom,
        };
        let alarm = to_alarm(&ClusterState::default(), &finding, Some(7)).to_api();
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
        let (kind, message) = alarm_for("edge", None, symptom);
        assert_eq!(kind, "requests-failing");
        assert_eq!(
            message,
            "fleet edge: 11.5 % of requests fail (230 of 2,000), most at GET /a"
        );
        assert_eq!(
            format_failure_rate(7, 7, "calls"),
            "100 % of calls fail (7 of 7)"
        );
        assert_eq!(format_thousands(1_234_567), "1,234,567");
    }

    #[test]
    fn what_began_with_a_version_names_it_and_the_command_that_goes_back() {
        let gone = || HealthSymptom::RemovedEndpoints {
            requests: 1_200,
            missed: 1_200,
            worst: ("/a".into(), "GET".into()),
        };
        let (kind, message) = alarm_for("default", Some(8), gone());
        assert_eq!(kind, "endpoints-gone");
        assert_eq!(
            message,
            "fleet default: 100 % of 1,200 requests are for endpoints that are gone, most for GET /a; it began with v8; undo it with `krakend-cluster-manager config rollback 7`"
        );
        let (_, message) = alarm_for("edge", Some(8), gone());
        assert!(
            message.ends_with("config rollback 7 --fleet edge`"),
            "{message}"
        );
    }

    #[test]
    fn only_a_limit_of_the_failing_endpoint_or_of_the_service_is_named() {
        let symptom = HealthSymptom::Endpoint {
            name: ("/a".into(), "GET".into()),
            requests: 9,
            failed: 9,
        };
        for (limit, is_named) in [
            ("GET /a", true),
            ("service, tier gold", true),
            ("GET /ab", false),
        ] {
            let text = name_exhausted_limit(&symptom, &[limit.into()]);
            assert_eq!(
                text.is_some_and(|it| it.contains(limit)),
                is_named,
                "{limit}"
            );
        }
    }

    #[test]
    fn an_endpoint_that_rejects_nearly_all_its_clients_is_an_outage() {
        let rejecting = |rejected| HealthSymptom::Rejected {
            fleet_wide: false,
            endpoint: Some(("/a".into(), "GET".into())),
            requests: 100,
            rejected,
        };
        assert_eq!([89, 90].map(|it| is_outage(&rejecting(it))), [false, true]);
    }
}
