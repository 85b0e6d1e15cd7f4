//! Turns the findings of the health check into alarms.

use krakend_domain::{
    ClusterState, FleetName, HealthFinding, HealthSymptom, NodeId, OUTAGE_SHARE, Refusal,
};
use krakend_format::integer;
use krakend_gateway::NO_ROUTE;

use crate::alarm::ActiveAlarm;

/// From this share of an endpoint's requests, the 4xx responses that began with a version are critical.
const LOCKOUT_SHARE: f64 = 0.9;

/// Statistics do not tell a limit's 503 from a backend's, so the description says that a limit is involved.
pub(super) fn name_exhausted_limit(symptom: &HealthSymptom, limits: &[String]) -> Option<String> {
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

pub(super) fn to_alarm(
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
                "{method} {path}: {share} clients give up before the response, in fleet {fleet}; a backend hangs for longer than they wait, or a server that the gateway calls first, such as the key server of a token check"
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
        HealthSymptom::ClientErrors {
            name: (path, method),
            requests,
            rejected,
            ..
        } => format!(
            "{method} {path}: {} requests get 4xx where requests used to succeed, in fleet {fleet}; a backend whose status is passed on may have changed, a limit may be exhausted, or the clients' requests may have changed",
            format_share(*rejected, *requests)
        ),
        HealthSymptom::Redirected {
            name: (path, method),
            requests,
            redirected,
        } => format!(
            "{method} {path}: {} requests are redirected where requests used to be served, in fleet {fleet}; unless that is intended, look for a loop, as from ssl_redirect behind a balancer that terminates TLS",
            format_share(*redirected, *requests)
        ),
        HealthSymptom::Incomplete {
            name: (path, method),
            requests,
            incomplete,
        } => format!(
            "{method} {path}: {} responses have status 200 but lack a backend's data, where they used to be complete, in fleet {fleet}; a backend fails, is skipped, or returns nothing",
            format_share(*incomplete, *requests)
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
        HealthSymptom::NodeRefusal {
            id,
            refusal,
            requests,
            refused,
        } => {
            let (name, share) = (node_name(state, *id), format_share(*refused, *requests));
            let (problem, causes) = describe_refusal(refusal);
            format!("{name}: {share} {problem}, unlike on other nodes of fleet {fleet}; {causes}")
        }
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
            endpoint: Some((path, method)),
            requests,
            rejected,
            ..
        } if path == NO_ROUTE && method.is_empty() => format!(
            "fleet {fleet}: {} requests get 4xx without reaching an endpoint, where requests used to succeed; a balancer may have changed their paths (404), stopped sending the PROXY protocol header (400), or added headers beyond max_header_bytes (431)",
            format_share(*rejected, *requests)
        ),
        HealthSymptom::Rejected {
            endpoint: Some((path, _)),
            requests,
            rejected,
            ..
        } if path == NO_ROUTE => format!(
            "fleet {fleet}: {} requests fail in their TLS handshake, or use a protocol that the port does not; check the certificate's names and chain, those of the clients, and the balancer's use of TLS and the PROXY protocol",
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
            integer(*at_present),
            integer(*before)
        ),
    };
    let advice = match finding.symptom {
        HealthSymptom::Node { .. } => {
            ": `nodes log` shows why, `nodes drain` takes it out of traffic"
        }
        HealthSymptom::Unauthorized { .. } => "; `failures` and `nodes log` show why",
        HealthSymptom::NodeRefusal { .. }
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

/// Returns the description of the failure, and a hint at its likely causes.
fn describe_refusal(refusal: &Refusal) -> (String, &'static str) {
    match refusal {
        Refusal::Handshake => (
            "requests fail in their TLS handshake, or use a protocol that the port does not".into(),
            "check the names and chain of its certificate, the authorities that it trusts, and its proxy_protocol_from",
        ),
        Refusal::BeforeRouting => (
            "requests are rejected before routing".into(),
            "its balancer may send no PROXY protocol header although proxy_protocol_from names it (400), or headers beyond max_header_bytes (431)",
        ),
        Refusal::Status((path, method)) => (
            format!("requests to {method} {path} get 4xx or a redirect"),
            "check its access to the key server, its clock and its secrets, or a client that only this node serves",
        ),
        Refusal::Abandoned((path, method)) => (
            format!("clients of {method} {path} give up before the response"),
            "check its load and its connections to the backends",
        ),
    }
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
        | HealthSymptom::ClientErrors { is_fleet_wide, .. }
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
    let (failed, total) = (integer(failed), integer(total));
    format!("{percent} % of {noun} fail ({failed} of {total})")
}

/// Formats a share of a total, such as `11.5 % of 2,000`.
fn format_share(count: u64, total: u64) -> String {
    format!("{} % of {}", percent(count, total), integer(total))
}

fn percent(count: u64, total: u64) -> String {
    let percent = 100.0 * count as f64 / total.max(1) as f64;
    let percent = format!("{percent:.1}");
    percent.strip_suffix(".0").unwrap_or(&percent).to_owned()
}

fn node_name(state: &ClusterState, id: NodeId) -> String {
    let name = state.node_name(id);
    name.map_or_else(|| id.to_prefixed_string(), Into::into)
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
        assert_eq!(integer(1_234_567), "1,234,567");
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
