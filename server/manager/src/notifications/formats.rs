//! Builds the body of a notification in each format.
//!
//! The formats follow the documentation of Slack's incoming webhooks, PagerDuty's Events API v2 and Alertmanager's API v2.

mod adaptive_card;

use krakend_alerting::{AlarmKind, NotificationEvent, PendingNotification, subject_name};
use krakend_api as api;
use krakend_domain::{
    DeliveredState, DestinationConfig, Incident, IncidentSeverity, IncidentSubject, MINUTE_MS,
    Millis, NotificationFormat, format_duration,
};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::{clock::rfc3339, incidents::IncidentView};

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

const MAX_LISTED_SUBJECTS: usize = 20;

/// The parts of a notification for people.
struct Message<'a> {
    notification: &'a api::Notification,
    event: NotificationEvent,
    summary: String,
    members: Vec<String>,
}

fn hash(identity: &impl serde::Serialize) -> String {
    let digest = Sha256::digest(postcard::to_vec(identity).unwrap_or_default());
    hex::encode(&digest[..16])
}

impl NotificationBuilder<'_> {
    /// Returns `None` if the format has no message for the event.
    pub fn notification(&self, pending: &PendingNotification) -> Option<OutgoingRequest> {
        let incident = pending.group.lead();
        let event = pending.event;
        let mut notification = self.describe(&pending.carrier, incident, event);
        let mut headline = notification.incident.title.clone();
        if let Some(group) = notification
            .incident
            .group
            .as_mut()
            .filter(|_| pending.is_grouped)
        {
            // The destination's filter may select only some of the group's incidents.
            *group = self.incidents.to_api_group(&pending.group);
            headline.clone_from(&group.title);
        }
        let message = Message {
            summary: summary(&headline, &notification.incident),
            members: self.other_subjects(pending),
            notification: &notification,
            event,
        };
        let body = match (self.config.format, event) {
            (NotificationFormat::Heartbeat, _)
            | (NotificationFormat::Alertmanager, NotificationEvent::Acknowledged) => return None,
            (NotificationFormat::Json, _) => json!(notification),
            (NotificationFormat::Slack, _) => slack_message(&message, incident),
            (NotificationFormat::MicrosoftTeams, _) => {
                adaptive_card::teams_message(&message, incident)
            }
            (NotificationFormat::PagerDuty, _) => self.pagerduty_event(&message, event),
            (NotificationFormat::Alertmanager, _) => self.alerts(incident, event).into(),
        };
        // PagerDuty appends a second trigger to the open alert, and pages nobody.
        let reopens = self.config.format == NotificationFormat::PagerDuty
            && event == NotificationEvent::Escalated;
        Some(OutgoingRequest {
            preceding: reopens.then(|| self.pagerduty_event(&message, NotificationEvent::Resolved)),
            id: notification.id,
            body,
        })
    }

    /// The subjects of a group's further incidents.
    fn other_subjects(&self, pending: &PendingNotification) -> Vec<String> {
        let lead = pending.group.lead();
        let others = pending.group.members.iter().filter(|member| {
            member.id != lead.id
                && !matches!(
                    member.key.subject,
                    IncidentSubject::Fleet | IncidentSubject::Backend { .. }
                )
        });
        others
            .take(MAX_LISTED_SUBJECTS)
            .map(|member| subject_name(self.incidents.state, &member.key))
            .collect()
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

    /// `carrier` is the first incident of the group that `incident` stands for, or that incident itself.
    fn describe(
        &self,
        carrier: &Incident,
        incident: &Incident,
        event: NotificationEvent,
    ) -> api::Notification {
        // The id cannot serve, because a manager without a leader reports an incident before it is stored. The group's id cannot
        // either, because a recovery changes it.
        let uid_of =
            |incident: &Incident| hash(&(&incident.key, incident.started_ms, incident.opened_ms));
        let uid = uid_of(incident);
        // The next leader may have to end a lost quorum without knowing who reported it, or when. So all have one uid for each
        // destination.
        let incident_uid = if AlarmKind::NoLeader.is_kind_of(&incident.key) {
            let destination = self
                .incidents
                .state
                .destinations()
                .find(|(_, it)| it.config == *self.config);
            hash(&destination.map(|(name, it)| (name, it.configured_ms)))
        } else {
            uid_of(carrier)
        };
        let (name, severity) = (event.name(), incident.severity.name());
        let path = if incident.id > 0 {
            format!("/incidents/{}", incident.id)
        } else {
            "/incidents".into()
        };
        let query = match &incident.key.fleet {
            Some(fleet) if *fleet != krakend_domain::FleetName::default_fleet() => {
                format!("?fleet={fleet}")
            }
            _ => String::new(),
        };
        let base = self.config.dashboard_url.as_ref();
        let incident = self.incidents.to_api(incident);
        let reviewed = incident
            .remedies
            .iter()
            .find_map(|remedy| remedy.change.as_ref());
        api::Notification {
            runbook_url: base
                .zip(incident.runbook_url.as_ref())
                .map(|(base, path)| format!("{base}{path}")),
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
            url: base.map(|base| format!("{base}{path}{query}")),
            review_url: base
                .zip(reviewed)
                .map(|(base, id)| format!("{base}/configuration/changes/{id}{query}")),
            incident,
        }
    }

    fn pagerduty_event(&self, message: &Message<'_>, event: NotificationEvent) -> Value {
        let notification = message.notification;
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
                "summary": message.summary.chars().take(MAX_PAGERDUTY_SUMMARY_CHARS).collect::<String>(),
                "source": incident.subject.name,
                "severity": incident.severity,
                "timestamp": incident.started_at,
                "group": incident.fleet.as_deref().unwrap_or("managers"),
                "class": incident.kind,
                "custom_details": {
                    "description": incident.description,
                    "cause": incident.cause.as_ref().map(|cause| &cause.summary),
                    "also_affected": message.members,
                    "labels": incident.labels,
                    "began_with_version": incident.version,
                    "group_id": notification.group_id,
                },
            });
            if notification.url.is_some() {
                body["links"] = links(notification)
                    .map(|link| json!({"href": link.url, "text": link.text}))
                    .collect();
            }
        }
        body
    }

    /// The severity is a label, and so part of an alert's identity. An escalation or an end therefore resolves the alerts of all
    /// lower severities that the destination may have.
    fn alerts(&self, incident: &Incident, event: NotificationEvent) -> Vec<Value> {
        let lifetime_ms = if AlarmKind::Test.is_kind_of(&incident.key) {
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
        let notification = self.describe(stored, stored, NotificationEvent::Opened);
        let incident = &notification.incident;
        let mut alert = json!({
            "labels": {
                "alertname": incident.kind,
                "severity": severity.name(),
                "source": SOURCE,
                "incident_uid": notification.incident_uid,
            },
            "annotations": {
                "summary": summary(&incident.title, incident),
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
        // Only the stored labels, so that an alert from before feature level 13 retains its identity.
        let details = self.incidents.state.incident_details(stored.id);
        for (name, value) in details.into_iter().flat_map(|details| &details.labels) {
            alert["labels"][name] = value.as_str().into();
        }
        if let Some(cause) = &incident.cause {
            alert["annotations"]["cause"] = cause.summary.as_str().into();
        }
        if let Some(version) = incident.version {
            alert["annotations"]["began_with_version"] = version.to_string().into();
        }
        if let Some(url) = &notification.url {
            alert["generatorURL"] = url.as_str().into();
        }
        if let Some(url) = &notification.review_url {
            alert["annotations"]["review_url"] = url.as_str().into();
        }
        if let Some(url) = &notification.runbook_url {
            alert["annotations"]["runbook_url"] = url.as_str().into();
        }
        alert
    }
}

struct Link<'a> {
    url: &'a str,
    text: &'static str,
}

fn links(notification: &api::Notification) -> impl Iterator<Item = Link<'_>> {
    let links = [
        (&notification.review_url, "Review the change"),
        (&notification.url, "Open the incident"),
        (&notification.runbook_url, "Runbook"),
    ];
    links.into_iter().filter_map(|(url, text)| {
        Some(Link {
            url: url.as_deref()?,
            text,
        })
    })
}

fn summary(title: &str, incident: &api::Incident) -> String {
    let fleet = incident
        .fleet
        .as_ref()
        .map(|it| format!(" (fleet {it})"))
        .unwrap_or_default();
    format!("{title}{fleet}")
}

/// The plain text of a chat message.
struct ChatText {
    headline: String,
    paragraphs: Vec<String>,
}

fn chat_text(message: &Message<'_>, stored: &Incident) -> ChatText {
    let Message {
        notification,
        event,
        ..
    } = *message;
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
    let headline = format!("{status}: {}", message.summary);
    let mut paragraphs = Vec::new();
    if matches!(
        event,
        NotificationEvent::Opened | NotificationEvent::Escalated
    ) {
        let version = incident
            .version
            .map(|version| format!("\nIt began with v{version}."))
            .unwrap_or_default();
        let number = incident
            .id
            .map(|id| format!("Incident {id}: "))
            .unwrap_or_default();
        paragraphs.push(format!("{number}{}{version}", incident.description));
        if !message.members.is_empty() {
            paragraphs.push(format!("Also affected: {}", message.members.join(", ")));
        }
    }
    ChatText {
        headline,
        paragraphs,
    }
}

/// Users' text goes only into `plain_text` objects and into a `text` without markup, so it cannot mention, link or format.
fn slack_message(message: &Message<'_>, stored: &Incident) -> Value {
    let notification = message.notification;
    let ChatText {
        headline,
        paragraphs,
    } = chat_text(message, stored);
    let section = |text: &str| json!({"type": "section", "text": {"type": "plain_text", "text": escape_for_slack(text), "emoji": false}});
    let mut blocks = vec![section(&headline)];
    blocks.extend(paragraphs.iter().map(|paragraph| section(paragraph)));
    if notification.url.is_some() {
        let elements = links(notification).map(|link| {
            let text = format!("<{}|{}>", escape_for_slack(link.url), link.text);
            json!({"type": "mrkdwn", "text": text, "verbatim": true})
        });
        blocks.push(json!({"type": "context", "elements": elements.collect::<Value>()}));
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
mod tests;
