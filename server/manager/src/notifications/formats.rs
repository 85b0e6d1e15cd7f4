//! Builds the body of a notification in each format.
//!
//! The formats follow the documentation of Slack's incoming webhooks, PagerDuty's Events API v2 and Alertmanager's API v2.

use krakend_api as api;
use krakend_domain::{
    DeliveredState, DestinationConfig, Incident, IncidentSeverity, MINUTE_MS, Millis,
    NO_LEADER_KIND, NotificationEvent, NotificationFormat, format_duration,
};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::{clock::rfc3339, incidents::IncidentView};

pub(super) const TEST_KIND: &str = "test";
const SOURCE: &str = "krakend-cluster-manager";
/// An Alertmanager resolves an alert that is not repeated within this time. It is long enough for the managers to be repaired.
const ALERT_LIFETIME_MS: u64 = 60 * MINUTE_MS;
/// Longer than an Alertmanager's default `group_wait`.
const TEST_ALERT_LIFETIME_MS: u64 = 2 * MINUTE_MS;
const MAX_PAGERDUTY_SUMMARY_CHARS: usize = 1_024;
/// The limit of a text object, which is applied after escaping.
const MAX_SLACK_TEXT_CHARS: usize = 3_000;

pub(super) struct OutgoingRequest {
    pub id: String,
    pub body: Value,
    /// A body that must be accepted first.
    pub preceding: Option<Value>,
}

pub(super) struct NotificationBuilder<'a> {
    pub incidents: IncidentView<'a>,
    pub config: &'a DestinationConfig,
}

fn hash(identity: &impl serde::Serialize) -> String {
    let digest = Sha256::digest(postcard::to_stdvec(identity).unwrap_or_default());
    hex::encode(&digest[..16])
}

impl NotificationBuilder<'_> {
    /// Returns `None` if the format has no message for the event.
    pub fn notification(
        &self,
        incident: &Incident,
        event: NotificationEvent,
    ) -> Option<OutgoingRequest> {
        let notification = self.describe(incident, event);
        let body = match (self.config.format, event) {
            (NotificationFormat::Heartbeat, _)
            | (NotificationFormat::Alertmanager, NotificationEvent::Acknowledged) => return None,
            (NotificationFormat::Json, _) => json!(notification),
            (NotificationFormat::Slack, _) => slack_message(&notification, incident, event),
            (NotificationFormat::PagerDuty, _) => self.pagerduty_event(&notification, event),
            (NotificationFormat::Alertmanager, _) => self.alerts(incident, event).into(),
        };
        // PagerDuty appends a second trigger to the open alert, and pages nobody.
        let reopens = self.config.format == NotificationFormat::PagerDuty
            && event == NotificationEvent::Escalated;
        Some(OutgoingRequest {
            preceding: reopens
                .then(|| self.pagerduty_event(&notification, NotificationEvent::Resolved)),
            id: notification.id,
            body,
        })
    }

    /// The request that the destination needs each minute, if it needs one.
    pub fn periodic(&self, name: &str) -> Option<OutgoingRequest> {
        match self.config.format {
            NotificationFormat::Heartbeat => Some(self.heartbeat()),
            NotificationFormat::Alertmanager => {
                let firing = self.incidents.state.open_incidents().filter_map(|it| {
                    match it.delivered.get(name)? {
                        DeliveredState::Open { severity, .. } => {
                            Some(self.alert(it, *severity, self.incidents.now + ALERT_LIFETIME_MS))
                        }
                        DeliveredState::Resolved => None,
                    }
                });
                let firing: Vec<_> = firing.collect();
                (!firing.is_empty()).then(|| OutgoingRequest {
                    id: String::new(),
                    body: firing.into(),
                    preceding: None,
                })
            }
            _ => None,
        }
    }

    pub fn heartbeat(&self) -> OutgoingRequest {
        let body = json!({
            "type": "heartbeat",
            "timestamp": rfc3339(self.incidents.now),
            "group_id": self.group_id(),
            "open_incidents": self.incidents.state.open_incidents().count(),
        });
        OutgoingRequest {
            id: String::new(),
            body,
            preceding: None,
        }
    }

    fn group_id(&self) -> String {
        self.incidents
            .state
            .meta()
            .group_id
            .unwrap_or_default()
            .to_string()
    }

    fn describe(&self, incident: &Incident, event: NotificationEvent) -> api::Notification {
        // The id cannot serve, because a manager without a leader reports an incident before it is stored. The group's id cannot
        // either, because a recovery changes it.
        let uid = hash(&(&incident.key, incident.started_ms, incident.opened_ms));
        // The next leader may have to end a lost quorum without knowing who reported it, or when. So all have one uid for each
        // destination.
        let incident_uid = if incident.key.kind == NO_LEADER_KIND {
            let destination = self
                .incidents
                .state
                .destinations()
                .find(|(_, it)| it.config == *self.config);
            hash(&destination.map(|(name, it)| (name, it.configured_ms)))
        } else {
            uid.clone()
        };
        let (name, severity) = (event.name(), incident.severity.name());
        let path = if incident.id > 0 {
            format!("/incidents/{}", incident.id)
        } else {
            "/incidents".into()
        };
        let path = match &incident.key.fleet {
            Some(fleet) if *fleet != krakend_domain::FleetName::default_fleet() => {
                format!("{path}?fleet={fleet}")
            }
            _ => path,
        };
        api::Notification {
            id: match event {
                NotificationEvent::Escalated | NotificationEvent::Acknowledged => {
                    format!("{uid}-{name}-{severity}")
                }
                NotificationEvent::Opened | NotificationEvent::Resolved => format!("{uid}-{name}"),
            },
            kind: format!("incident.{name}"),
            timestamp: rfc3339(self.incidents.now),
            group_id: self.group_id(),
            incident_uid,
            url: self
                .config
                .dashboard_url
                .as_ref()
                .map(|base| format!("{base}{path}")),
            incident: self.incidents.to_api(incident),
        }
    }

    fn pagerduty_event(&self, notification: &api::Notification, event: NotificationEvent) -> Value {
        let incident = &notification.incident;
        let mut body = json!({
            "routing_key": self.config.key.as_ref().map(|it| &it.0),
            "dedup_key": notification.incident_uid,
            "event_action": match event {
                NotificationEvent::Opened | NotificationEvent::Escalated => "trigger",
                NotificationEvent::Acknowledged => "acknowledge",
                NotificationEvent::Resolved => "resolve",
            },
        });
        if matches!(
            event,
            NotificationEvent::Opened | NotificationEvent::Escalated
        ) {
            body["client"] = SOURCE.into();
            body["payload"] = json!({
                "summary": summary(incident).chars().take(MAX_PAGERDUTY_SUMMARY_CHARS).collect::<String>(),
                "source": incident.subject.name,
                "severity": incident.severity,
                "timestamp": incident.started_at,
                "group": incident.fleet.as_deref().unwrap_or("managers"),
                "class": incident.kind,
                "custom_details": {
                    "description": incident.description,
                    "began_with_version": incident.version,
                    "group_id": notification.group_id,
                },
            });
            if let Some(url) = &notification.url {
                body["links"] = json!([{"href": url, "text": "Open the incident"}]);
            }
        }
        body
    }

    /// The severity is a label, and so part of an alert's identity. An escalation or an end therefore resolves the alerts of all
    /// lower severities that the destination may have.
    fn alerts(&self, incident: &Incident, event: NotificationEvent) -> Vec<Value> {
        let lifetime_ms = if incident.key.kind == TEST_KIND {
            TEST_ALERT_LIFETIME_MS
        } else {
            ALERT_LIFETIME_MS
        };
        let ends_ms = match event {
            NotificationEvent::Resolved => incident.ended_ms().unwrap_or(self.incidents.now),
            _ => self.incidents.now + lifetime_ms,
        };
        let known = incident.delivered.values().filter_map(|it| match it {
            DeliveredState::Open { severity, .. } => Some(*severity),
            DeliveredState::Resolved => None,
        });
        let lower: std::collections::BTreeSet<_> = known
            .filter(|it| event != NotificationEvent::Opened && *it < incident.severity)
            .collect();
        let replaced = lower
            .into_iter()
            .map(|severity| self.alert(incident, severity, self.incidents.now));
        replaced
            .chain([self.alert(incident, incident.severity, ends_ms)])
            .collect()
    }

    fn alert(&self, stored: &Incident, severity: IncidentSeverity, ends_ms: Millis) -> Value {
        let notification = self.describe(stored, NotificationEvent::Opened);
        let incident = &notification.incident;
        let mut alert = json!({
            "labels": {
                "alertname": incident.kind,
                "severity": severity.name(),
                "source": SOURCE,
                "incident_uid": notification.incident_uid,
            },
            "annotations": {
                "summary": summary(incident),
                "description": incident.description,
                "subject": incident.subject.name,
                "group_id": notification.group_id,
            },
            "startsAt": incident.started_at,
            "endsAt": rfc3339(ends_ms.max(stored.started_ms)),
        });
        if let Some(fleet) = &incident.fleet {
            alert["labels"]["fleet"] = fleet.as_str().into();
        }
        if let Some(version) = incident.version {
            alert["annotations"]["began_with_version"] = version.to_string().into();
        }
        if let Some(url) = &notification.url {
            alert["generatorURL"] = url.as_str().into();
        }
        alert
    }
}

fn summary(incident: &api::Incident) -> String {
    let fleet = incident
        .fleet
        .as_ref()
        .map(|it| format!(" (fleet {it})"))
        .unwrap_or_default();
    format!("{}{fleet}", incident.title)
}

/// Users' text goes only into `plain_text` objects and into a `text` without markup, so it cannot mention, link or format.
fn slack_message(
    notification: &api::Notification,
    stored: &Incident,
    event: NotificationEvent,
) -> Value {
    let incident = &notification.incident;
    let status = match (event, &incident.acknowledged_by, stored.ended_ms()) {
        (NotificationEvent::Acknowledged, Some(by), _) => format!("Acknowledged by {by}"),
        (NotificationEvent::Resolved, _, Some(ended_ms)) => format!(
            "Resolved after {}",
            format_duration(ended_ms - stored.started_ms)
        ),
        (_, _, Some(_)) => format!("Already over, was {}", stored.severity.name()),
        (NotificationEvent::Escalated, ..) => format!("Now {}", stored.severity.name()),
        _ => stored.severity.name().to_uppercase(),
    };
    let headline = format!("{status}: {}", summary(incident));
    let section = |text: &str| json!({"type": "section", "text": {"type": "plain_text", "text": escape_for_slack(text), "emoji": false}});
    let mut blocks = vec![section(&headline)];
    if matches!(
        event,
        NotificationEvent::Opened | NotificationEvent::Escalated
    ) {
        let version = incident
            .version
            .map(|it| format!("\nIt began with v{it}."))
            .unwrap_or_default();
        let number = incident
            .id
            .map(|it| format!("Incident {it}: "))
            .unwrap_or_default();
        blocks.push(section(&format!(
            "{number}{}{version}",
            incident.description
        )));
    }
    if let Some(url) = &notification.url {
        let link = format!("<{}|Open the incident>", escape_for_slack(url));
        blocks.push(json!({"type": "context", "elements": [{"type": "mrkdwn", "text": link, "verbatim": true}]}));
    }
    json!({"text": escape_for_slack(&headline), "mrkdwn": false, "unfurl_links": false, "blocks": blocks})
}

/// Escapes Slack's three control characters, and truncates the text between escapes.
fn escape_for_slack(text: &str) -> String {
    let (mut escaped, mut length) = (String::new(), 0);
    for letter in text.chars() {
        let piece = match letter {
            '&' => "&amp;".into(),
            '<' => "&lt;".into(),
            '>' => "&gt;".into(),
            other => other.to_string(),
        };
        length += piece.encode_utf16().count();
        if length > MAX_SLACK_TEXT_CHARS {
            break;
        }
        escaped.push_str(&piece);
    }
    escaped
}

#[cfg(test)]
mod tests {
    use krakend_domain::{FleetName, IncidentStatus, IncidentSubject, IncidentValue};

    use super::*;
    use crate::{alarm::ActiveAlarm, notifications::validate};

    const MARKUP: &str = "/<!channel> *a* <http://x|y> &";

    fn body(format: &str, path: &str, event: NotificationEvent) -> Value {
        request(format, path, event).body
    }

    fn request(format: &str, path: &str, event: NotificationEvent) -> OutgoingRequest {
        request_with_status(format, path, event, IncidentStatus::Active)
    }

    fn request_with_status(
        format: &str,
        path: &str,
        event: NotificationEvent,
        status: IncidentStatus,
    ) -> OutgoingRequest {
        let key = (format == "pagerduty").then(|| "k".repeat(32));
        let request = json!({"format": format, "url": "http://a/", "key": key, "dashboard_url": "https://d/"});
        let config = validate(serde_json::from_value(request).unwrap(), None).unwrap();
        let alarm = ActiveAlarm::new("endpoint-failing", 0, path)
            .fleet(&FleetName::default_fleet())
            .value(IncidentValue::share(1, 2));
        let alarm = alarm.subject(IncidentSubject::Endpoint {
            method: "GET".into(),
            path: path.into(),
        });
        let incident = Incident {
            id: 7,
            status,
            ..Incident::from_observation(&alarm.observation, 0)
        };
        let state = krakend_domain::ClusterState::default();
        let builder = NotificationBuilder {
            incidents: IncidentView::stored_only(&state, 0),
            config: &config,
        };
        builder.notification(&incident, event).unwrap()
    }

    #[test]
    fn slack_gets_users_text_without_markup_and_within_its_limit() {
        let message = body("slack", MARKUP, NotificationEvent::Opened);
        let headline = "CRITICAL: 50 % of requests to GET /&lt;!channel&gt; *a* &lt;http://x|y&gt; &amp; fail (fleet default)";
        assert_eq!(
            (&message["text"], &message["mrkdwn"]),
            (&json!(headline), &json!(false))
        );
        assert_eq!(
            message["blocks"][0]["text"],
            json!({"type": "plain_text", "text": headline, "emoji": false})
        );
        assert_eq!(
            message["blocks"][2]["elements"][0]["text"],
            "<https://d/incidents/7|Open the incident>"
        );
        let long = body("slack", &"<".repeat(900), NotificationEvent::Opened);
        assert_eq!(
            long["blocks"][1]["text"]["text"],
            format!("Incident 7: {}", "&lt;".repeat(747))
        );
    }

    #[test]
    fn a_late_opening_in_slack_says_that_its_incident_is_over() {
        let ended = IncidentStatus::Ended {
            at_ms: 1,
            was_silenced: false,
        };
        let message = request_with_status("slack", "/a", NotificationEvent::Opened, ended).body;
        let text = message["text"].as_str().unwrap();
        assert!(text.starts_with("Already over, was critical: "), "{text}");
    }

    #[test]
    fn pagerduty_gets_its_required_fields_and_one_key_for_an_incident() {
        let path = "ü".repeat(2_000);
        let trigger = body("pagerduty", &path, NotificationEvent::Opened);
        let payload = &trigger["payload"];
        assert_eq!(payload["summary"].as_str().unwrap().chars().count(), 1_024);
        assert_eq!(
            (&trigger["event_action"], &payload["severity"]),
            (&json!("trigger"), &json!("critical"))
        );
        assert_eq!(payload["source"], format!("GET {path}"));
        let expected = json!({"routing_key": "k".repeat(32), "dedup_key": trigger["dedup_key"], "event_action": "resolve"});
        assert_eq!(
            body("pagerduty", &path, NotificationEvent::Resolved),
            expected
        );
        let escalation = request("pagerduty", &path, NotificationEvent::Escalated);
        assert_eq!(
            (escalation.preceding, escalation.body),
            (Some(expected), trigger.clone())
        );
        assert_ne!(
            body("pagerduty", "/other", NotificationEvent::Opened)["dedup_key"],
            trigger["dedup_key"]
        );
    }
}
