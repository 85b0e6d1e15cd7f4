//! The title and the area of each kind of incident.

use krakend_domain::{
    Incident, IncidentKey, IncidentSeverity, IncidentStatus, IncidentSubject, IncidentValue, plural,
};

pub(super) fn percent(value: IncidentValue) -> Option<f64> {
    Some((1_000.0 * value.count as f64 / value.total?.max(1) as f64).round() / 10.0)
}

/// `subject` is the subject's name.
pub(super) fn title(incident: &Incident, subject: &str, value: Option<IncidentValue>) -> String {
    let value = value.unwrap_or(IncidentValue::count(0));
    let is_active = incident.status == IncidentStatus::Active;
    let tense = |present, past| if is_active { present } else { past };
    let share = match percent(value) {
        Some(percent) if Some(value.count) != value.total => {
            format!("{}{percent} % of", tense("", "up to "))
        }
        _ => "all".into(),
    };
    let (fail, are, is) = (
        tense("fail", "failed"),
        tense("are", "were"),
        tense("is", "was"),
    );
    let nodes = format!(
        "{} {}",
        plural(value.count, "node"),
        if value.count == 1 { is } else { are }
    );
    let title = match incident.key.kind.as_str() {
        "requests-failing" => format!("{share} requests {fail}"),
        "requests-refused" => format!("{share} requests {are} refused"),
        "endpoints-gone" => format!("{share} requests {are} for removed endpoints"),
        "traffic-fallen" => "traffic fell sharply".into(),
        "endpoint-failing" => format!("{share} requests to {subject} {fail}"),
        "endpoint-refusing" => format!("{share} requests to {subject} {are} refused"),
        "endpoint-unauthorized" => {
            format!("{share} requests to {subject} {} 401", tense("get", "got"))
        }
        "endpoint-client-errors" => {
            format!("{share} requests to {subject} {} 4xx", tense("get", "got"))
        }
        "endpoint-redirecting" => format!("{share} requests to {subject} {are} redirected"),
        "endpoint-incomplete" => format!("{share} responses of {subject} {are} incomplete"),
        "endpoint-hanging" => format!(
            "{share} requests to {subject} {} no response in time",
            tense("get", "got")
        ),
        "no-nodes" => format!(
            "fleet {subject} {} no node left in traffic",
            tense("has", "had")
        ),
        "backend-failing" => format!("{share} calls to {subject} {fail}"),
        "node-failing" => format!("{share} requests on {subject} {fail}"),
        "node-refusing" => format!(
            "node {subject} {} requests that other nodes {}",
            tense("refuses", "refused"),
            tense("serve", "served")
        ),
        "node-hanging" => format!(
            "requests on {subject} {} no response in time",
            tense("get", "got")
        ),
        "gateway-restarting" => format!(
            "the gateway on {subject} restarted {}",
            plural(value.count, "time")
        ),
        "nodes-crashing" => format!("nodes of fleet {subject} {} dying", tense("keep", "kept")),
        "statistics-silent" => format!("{nodes} sending no statistics"),
        "nodes-unreachable" if incident.severity == IncidentSeverity::Critical => {
            format!("{nodes} unreachable, and no other {is} in traffic")
        }
        "nodes-unreachable" => format!("{nodes} unreachable"),
        "nodes-not-ready" => format!("{nodes} not ready"),
        "node-not-serving" => format!("{nodes} serving nothing"),
        "version-refused" => format!("{} refused a version", plural(value.count, "node")),
        "backend-host-ejected" => format!("{} ejected", plural(value.count, "backend host")),
        "gateway-certificate-expiring" => {
            let state = match incident.severity {
                IncidentSeverity::Critical => tense(
                    "has expired or is not yet valid",
                    "had expired or was not yet valid",
                ),
                _ => tense("needs renewal", "needed renewal"),
            };
            format!("a TLS certificate of fleet {subject} {state}")
        }
        "rollout-awaiting-approval" => format!(
            "the rollout of {subject} {} for approval",
            tense("waits", "waited")
        ),
        "rollout-paused" => format!("the rollout of {subject} {is} paused"),
        "rollout-halted" => format!("the rollout of {subject} halted"),
        "rollout-regressed" => format!(
            "the fleet {} worse since {subject}",
            tense("serves", "served")
        ),
        "rollout-rolled-back" => format!("the rollout of {subject} failed and was rolled back"),
        "manager-unreachable" => format!("manager {subject} {is} unreachable"),
        "no-leader" => format!("manager {subject} {} no leader", tense("has", "had")),
        "test" => format!("test notification to {subject}"),
        "notification-failing" => format!("notifications to {subject} {fail}"),
        kind if matches!(
            incident.key.subject,
            IncidentSubject::Manager(_) | IncidentSubject::Node(_)
        ) =>
        {
            format!("{} on {subject}", label(kind))
        }
        kind => label(kind),
    };
    let mut letters = title.chars();
    letters
        .next()
        .into_iter()
        .flat_map(char::to_uppercase)
        .chain(letters)
        .collect()
}

/// A name for a kind whose title has no value. A newer manager may report kinds that this one does not know.
fn label(kind: &str) -> String {
    match kind {
        "backup-volume-full" => "too little space for backups",
        "budget-unconfirmed" => "statistics exceed their budget",
        "disk-low" => "low disk space",
        "disk-low-majority" => "low disk space blocks changes",
        "drift" => "changed gateway files",
        "epoch-behind" => "nodes follow a newer group",
        "fleet-missing" => "nodes of a fleet that does not exist",
        "foreign-nodes" => "nodes of another group",
        "limits-partitioned" => "rate limits are not shared by all nodes",
        "revocations-recovered" => "a restore had lost revocations",
        "left-out" => "no contact with the leader",
        "no-seat" => "nodes without a seat",
        "state-full" => "a full state blocks publications",
        "taking-old-place" => "rejoining under a new id",
        kind => return kind.replace('-', " ").replace("license", "licence"),
    }
    .into()
}

pub(super) fn area(key: &IncidentKey) -> &'static str {
    match (key.kind.as_str(), &key.subject) {
        (
            "requests-failing" | "requests-refused" | "traffic-fallen" | "backend-host-ejected",
            _,
        )
        | (_, IncidentSubject::Endpoint { .. } | IncidentSubject::Backend { .. }) => "traffic",
        ("endpoints-gone" | "version-refused" | "node-not-serving", _)
        | (_, IncidentSubject::Rollout(_)) => "configuration",
        ("drift", _) => "drift",
        ("revocations-recovered", _) => "access",
        ("license-expiring" | "license-exceeded" | "license-unverified" | "no-seat", _) => {
            "license"
        }
        (_, IncidentSubject::Destination(_)) => "notifications",
        ("gossip-blocked" | "fleet-missing" | "certificate-expiring", IncidentSubject::Group)
        | (_, IncidentSubject::Fleet | IncidentSubject::Node(_)) => "nodes",
        (_, IncidentSubject::Group | IncidentSubject::Manager(_)) => "managers",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alarm::ActiveAlarm;

    #[test]
    fn a_title_states_the_share_and_is_in_the_past_once_the_problem_is_gone() {
        let mut incident =
            Incident::from_observation(&ActiveAlarm::new("requests-failing", 0, "").observation, 0);
        let of = |incident: &Incident, count| {
            title(incident, "", Some(IncidentValue::share(count, 2_000)))
        };
        assert_eq!(of(&incident, 230), "11.5 % of requests fail");
        assert_eq!(of(&incident, 2_000), "All requests fail");
        incident.status = IncidentStatus::Recovering { since_ms: 0 };
        assert_eq!(of(&incident, 500), "Up to 25 % of requests failed");
    }
}
