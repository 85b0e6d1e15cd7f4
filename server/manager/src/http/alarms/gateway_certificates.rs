//! Warns of the certificates on the nodes' public ports before they expire. Afterwards clients fail in their handshake, which no
//! rule about failed requests sees.

use std::collections::BTreeMap;

use krakend_domain::{
    CertificateValidity, ClusterState, IncidentValue, MINUTE_MS, Millis, NodeState, plural,
};

use crate::alarm::ActiveAlarm;
use crate::clock::rfc3339;

const MAX_WARNING_PERIOD_MS: u64 = 14 * 24 * 60 * MINUTE_MS;
/// The warning begins in the last sixth of a certificate's life, because certbot and cert-manager renew in the last third.
const LIFETIME_DIVISOR: u64 = 6;

/// One alarm for each fleet in which an active node's certificate is due.
pub fn alarms(state: &ClusterState, now: Millis) -> Vec<ActiveAlarm> {
    let mut fleets = BTreeMap::<_, Vec<_>>::new();
    for node in state.nodes().filter(|it| it.state == NodeState::Active) {
        let profile = state.node_profile(node.id);
        let certificate = profile.and_then(|it| it.gateway_certificate);
        if let Some(certificate) = certificate.filter(|it| warning_start_ms(it) <= now) {
            let due = fleets.entry(&node.fleet).or_default();
            due.push((node, certificate));
        }
    }
    let alarms = fleets.into_iter().filter_map(|(fleet, due)| {
        let (node, first) = due.iter().min_by_key(|it| it.1.not_after_ms)?;
        let is_expired = first.not_after_ms < now;
        let others = match due.len() - 1 {
            0 => String::new(),
            count => format!("; renewal is also due on {}", plural(count, "other node")),
        };
        let text = format!(
            "fleet {fleet}: the TLS certificate on {} {} at {}{others}",
            node.name,
            if is_expired { "expired" } else { "expires" },
            rfc3339(first.not_after_ms)
        );
        let since_ms = warning_start_ms(first).max(node.joined_ms);
        let alarm = ActiveAlarm::new("gateway-certificate-expiring", since_ms, text)
            .fleet(fleet)
            .critical_if(is_expired)
            .value(IncidentValue::count(due.len() as u64));
        Some(alarm.advice("renew the files that the configuration's tls names"))
    });
    alarms.collect()
}

fn warning_start_ms(certificate: &CertificateValidity) -> Millis {
    let lifetime_ms = (certificate.not_after_ms).saturating_sub(certificate.not_before_ms);
    certificate.not_after_ms - (lifetime_ms / LIFETIME_DIVISOR).min(MAX_WARNING_PERIOD_MS)
}

#[cfg(test)]
mod tests {
    use krakend_domain::{Command, GatewayKind, IncidentSeverity, NodeProfile};

    use super::*;
    use crate::test_support::{TestGroup, registration};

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
}
