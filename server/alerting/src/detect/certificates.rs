//! Warns of the certificates on the nodes' public ports before they expire. Afterwards some clients
//! close their connection without an alert, which no statistics show.

use krakend_domain::{
    CauseKind, CertificateValidity, IncidentCause, IncidentValue, Millis, NodeRecord, NodeState,
    plural,
};

use super::Detection;
use super::signals::Onset;
use crate::diagnose::version_cause;
use crate::{AlarmKind, FleetContext};

/// For example, `expired at 2026-01-01T00:00:00.000Z`.
pub fn describe_validity(certificate: &CertificateValidity, now: Millis) -> String {
    let (state, time_ms) = if certificate.not_after_ms < now {
        ("expired at", certificate.not_after_ms)
    } else if certificate.is_valid_at(now) {
        ("expires at", certificate.not_after_ms)
    } else {
        ("is not valid before", certificate.not_before_ms)
    };
    let time = jiff::Timestamp::from_millisecond(time_ms as i64).unwrap_or(jiff::Timestamp::MAX);
    format!("{state} {time:.3}")
}

pub(super) fn check(detection: &mut Detection<'_>) {
    let FleetContext {
        state, fleet, now, ..
    } = detection.context;
    let active = state
        .nodes_of(fleet)
        .filter(|node| node.state == NodeState::Active);
    let certificates = active.filter_map(|node| Some((node, state.gateway_certificate(node.id)?)));
    let due: Vec<_> = certificates
        .filter(|(_, certificate)| {
            certificate.overdue_from_ms() <= now || !certificate.is_valid_at(now)
        })
        .collect();
    let locks_out = |node: &NodeRecord, certificate: &CertificateValidity| {
        !certificate.is_valid_at(now) && state.draining(node.id).is_none()
    };
    let worst = due.iter().min_by_key(|(node, certificate)| {
        (!locks_out(node, certificate), certificate.not_after_ms)
    });
    let Some((node, certificate)) = worst else {
        return;
    };
    let mut description = format!(
        "fleet {fleet}: the TLS certificate on {} {}",
        node.name,
        describe_validity(certificate, now)
    );
    let others = due.iter().filter(|(other, _)| other.id != node.id);
    let invalid = others
        .filter(|(_, certificate)| !certificate.is_valid_at(now))
        .count();
    for (count, condition) in [
        (invalid, "invalid"),
        (due.len() - 1 - invalid, "due for renewal"),
    ] {
        if count > 0 {
            description += &format!("; it is {condition} on {}", plural(count, "other node"));
        }
    }
    let applied_ms = node
        .applied
        .as_ref()
        .map_or(node.joined_ms, |applied| applied.at_ms);
    let since_ms = certificate.overdue_from_ms().max(applied_ms).min(now);
    let mut alarm = detection
        .alarm(AlarmKind::GatewayCertificateExpiring, since_ms, description)
        .value(IncidentValue::count(due.len() as u64))
        .advice("; renew the files that the configuration's tls names; `nodes log` shows a renewal that a node rejects");
    if locks_out(node, certificate) {
        let summary = "the gateways' TLS certificate is not valid";
        let mut cause = IncidentCause::new(CauseKind::Certificate, "certificate", summary);
        // Only a certificate that was invalid when its version arrived can be the version's fault.
        if !certificate.is_valid_at(applied_ms) && node.joined_ms + 1_000 < applied_ms {
            let version = detection.context.blame(
                &Onset::within(applied_ms..applied_ms + 1),
                None,
                |impact| impact.changes_listener(),
            );
            cause = version.map_or(cause, |number| version_cause(number, Some(summary)));
            alarm = alarm.version(version);
        }
        alarm = alarm.critical_if(true).cause(Some(cause));
    }
    detection.add_alarm(alarm);
}
