//! Warns of the certificates on the nodes' public ports before they expire. Afterwards clients fail in their handshake, which no
//! rule about failed requests sees.

use krakend_domain::{
    CertificateValidity, ClusterState, FleetName, GATEWAY_CERTIFICATE_KIND, IncidentStatus,
    IncidentValue, MINUTE_MS, Millis, NodeRecord, NodeState, RolloutChange, plural,
};

use crate::alarm::ActiveAlarm;
use crate::bundled_certificates::describe_validity;
use crate::endpoints::impact;

/// One alarm for each fleet in which an active node's certificate is overdue or not valid.
pub fn alarms(state: &ClusterState, now: Millis) -> Vec<ActiveAlarm> {
    let fleets = state.fleets();
    fleets
        .filter_map(|it| fleet_alarm(state, &it.name, now))
        .collect()
}

fn fleet_alarm(state: &ClusterState, fleet: &FleetName, now: Millis) -> Option<ActiveAlarm> {
    let active = state
        .nodes_of(fleet)
        .filter(|it| it.state == NodeState::Active);
    let due: Vec<_> = active
        .filter_map(|node| Some((node, state.gateway_certificate(node.id)?)))
        .filter(|(_, it)| it.overdue_from_ms() <= now || !it.is_valid_at(now))
        .collect();
    let locks_out = |(node, certificate): &(&NodeRecord, CertificateValidity)| {
        !certificate.is_valid_at(now) && state.draining(node.id).is_none()
    };
    let worst = due
        .iter()
        .min_by_key(|it| (!locks_out(it), it.1.not_after_ms))?;
    let (node, certificate) = worst;
    let invalid = due
        .iter()
        .filter(|it| it.0.id != node.id && !it.1.is_valid_at(now))
        .count();
    let others = [
        (invalid, "invalid"),
        (due.len() - 1 - invalid, "due for renewal"),
    ];
    let others: String = (others.iter().filter(|it| it.0 > 0))
        .map(|(count, state)| format!("; it is {state} on {}", plural(*count, "other node")))
        .collect();
    let validity = describe_validity(certificate, now);
    let text = format!(
        "fleet {fleet}: the TLS certificate on {} {validity}{others}",
        node.name
    );
    let applied_ms = node.applied.as_ref().map_or(node.joined_ms, |it| it.at_ms);
    let since_ms = certificate.overdue_from_ms().max(applied_ms).min(now);
    let version = locks_out(worst).then(|| introducing_version(state, node, certificate, now));
    let alarm = ActiveAlarm::new(GATEWAY_CERTIFICATE_KIND, since_ms, text)
        .fleet(fleet)
        .critical_if(locks_out(worst))
        .version(version.flatten())
        .value(IncidentValue::count(due.len() as u64));
    Some(alarm.advice("; renew the files that the configuration's tls names; `nodes log` shows a renewal that a node rejects"))
}

/// The version to which the node has just switched, if it changes the listener, its certificate was invalid by then, and the
/// fleet's previous ones were not.
fn introducing_version(
    state: &ClusterState,
    node: &NodeRecord,
    certificate: &CertificateValidity,
    now: Millis,
) -> Option<u64> {
    let applied = node.applied.as_ref()?;
    let version = state.version(&node.fleet, applied.number)?;
    let replaced = state.version(
        &node.fleet,
        state.replaced_version(&node.fleet, applied.number),
    );
    let published_ms = version.published_ms;
    let mut outages = state.certificate_outages(&node.fleet, published_ms..published_ms + 1);
    let is_introduced = node.joined_ms < published_ms
        && now < applied.at_ms + MINUTE_MS
        && !certificate.is_valid_at(applied.at_ms)
        && outages.all(|it| it.status != IncidentStatus::Active)
        && replaced.is_none_or(|it| impact(it, version, RolloutChange::Version).changes_listener());
    is_introduced.then_some(applied.number)
}

#[cfg(test)]
mod tests {
    use krakend_domain::{Command, GatewayKind, IncidentSeverity, NodeProfile, RolloutOptions};

    use super::*;
    use crate::test_support::{NODE, TestGroup, registration};

    #[test]
    fn a_certificate_is_a_warning_when_its_renewal_is_overdue_and_critical_once_expired() {
        use IncidentSeverity::{Critical, Warning};
        for (lifetime_hours, age_hours, expected) in [
            (24, 17, None),
            (24, 21, Some(Warning)),
            (24, 25, Some(Critical)),
            (365 * 24, 350 * 24, None),
            (365 * 24, 352 * 24, Some(Warning)),
        ] {
            let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
            let after = |hours: u64| group.now + hours * 60 * MINUTE_MS;
            let now = after(age_hours);
            let profile = NodeProfile {
                gateway_certificate: Some(CertificateValidity {
                    not_before_ms: after(0),
                    not_after_ms: after(lifetime_hours),
                }),
                ..NodeProfile::default()
            };
            group.apply(Command::RegisterNodeWith {
                registration: registration(GatewayKind::Embedded),
                profile,
            });
            let alarm = alarms(&group.state, now).pop();
            let severity = alarm.map(|it| it.into_observation().severity);
            assert_eq!(severity, expected, "{age_hours} of {lifetime_hours} hours");
        }
    }

    #[test]
    fn a_version_is_named_only_if_it_brought_a_certificate_that_was_not_valid() {
        for (versions, not_before_s, not_after_s, expected) in [
            (1, -900, -5, Some(1)),
            (1, 300, 900, Some(1)),
            (1, -900, 5, None),
            (2, -900, -5, None),
        ] {
            let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
            group.now += MINUTE_MS;
            // A second version has the same listener as the first.
            for number in 1..=versions {
                group.publish(RolloutOptions::default());
                group.acknowledge(number, None);
            }
            let after = |seconds: i64| group.now.saturating_add_signed(seconds * 1_000);
            let profile = NodeProfile {
                gateway_certificate: Some(CertificateValidity {
                    not_before_ms: after(not_before_s),
                    not_after_ms: after(not_after_s),
                }),
                ..NodeProfile::default()
            };
            group.apply(Command::SetNodeProfile {
                node_id: NODE,
                profile,
            });
            let alarm = alarms(&group.state, group.now + 10_000)
                .remove(0)
                .into_observation();
            assert_eq!(
                (alarm.severity, alarm.version),
                (IncidentSeverity::Critical, expected)
            );
        }
    }
}
