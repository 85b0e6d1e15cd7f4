//! Merges events and the audit trail into one list.

use std::cmp::Reverse;

use krakend_api::{AuditRecord, AuditVerification, Event, EventKind};

use super::clock;
use super::event::{self, StatusMark};
use super::sort::SortExt;

/// A new leader may write entries up to this long before its election event is recorded.
const ELECTION_EVENT_DELAY_MS: i64 = 5_000;

/// Selects whether the list shows events, audit records or both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ActivityLogTab {
    #[default]
    All,
    Events,
    Audit,
}

impl ActivityLogTab {
    /// The audit trails that the tab lists. Reads and refusals would crowd out the events.
    #[must_use]
    pub fn trails(self) -> &'static str {
        match self {
            Self::Audit => "all",
            Self::All | Self::Events => "writes",
        }
    }
}

/// One row of the list: an event, an audit record, or both for the same log entry.
#[derive(Clone, Debug, PartialEq)]
pub struct ActivityLogRow {
    pub index: u64,
    pub position: u32,
    pub at_ms: i64,
    pub mark: StatusMark,
    pub text: String,
    /// The row's category, one of [`KINDS`].
    pub kind: &'static str,
    pub actor: String,
    pub event: Option<Event>,
    pub record: Option<AuditRecord>,
}

impl ActivityLogRow {
    #[must_use]
    pub fn fleet(&self) -> Option<&str> {
        let of_event = self.event.as_ref().and_then(|event| event.fleet.as_deref());
        of_event.or_else(|| self.record.as_ref()?.fleet.as_deref())
    }
}

/// The categories that rows can be filtered by.
pub const KINDS: [&str; 6] = [
    "node",
    "configuration",
    "group",
    "licence",
    "token",
    "alarm",
];

/// The user's filter for the list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ActivityLogFilter {
    pub tab: ActivityLogTab,
    /// The search text, in lower case.
    pub text: String,
    pub kind: Option<String>,
    pub actor: Option<String>,
    /// The earliest time to include, in Unix milliseconds.
    pub since_ms: Option<i64>,
}

/// Merges and filters both lists. The inputs and the result are newest first. A write and the event that it caused have the same
/// log index and share a row.
#[must_use]
pub fn rows(
    events: &[Event],
    records: &[AuditRecord],
    filter: &ActivityLogFilter,
) -> Vec<ActivityLogRow> {
    let mut out = Vec::new();
    if filter.tab != ActivityLogTab::Audit {
        for event in events.iter().filter(|e| event::is_visible(e)) {
            let record = match filter.tab {
                ActivityLogTab::All => find_by_index(records, event.index, |r| r.index),
                _ => None,
            };
            // Attach the audit record only to the first event of a log entry.
            out.push(event_row(event, record.filter(|_| event.position == 0)));
        }
    }
    if filter.tab != ActivityLogTab::Events {
        let events = if filter.tab == ActivityLogTab::All {
            events
        } else {
            &[]
        };
        let has_no_event = |r: &&AuditRecord| find_by_index(events, r.index, |e| e.index).is_none();
        let more: Vec<ActivityLogRow> = records
            .iter()
            .filter(has_no_event)
            .map(record_row)
            .collect();
        out.extend(more);
    }
    out.retain(|row| matches_filter(row, filter));
    out.order_by_key(|row| Reverse((row.index, row.position)));
    out
}

/// Finds an item by log index in a list that is sorted by descending index.
fn find_by_index<T>(list: &[T], index: u64, index_of: fn(&T) -> u64) -> Option<&T> {
    let found = list.binary_search_by(|it| index.cmp(&index_of(it)));
    found.ok().and_then(|find_by_index| list.get(find_by_index))
}

fn matches_filter(row: &ActivityLogRow, filter: &ActivityLogFilter) -> bool {
    let text = || {
        let record = row.record.as_ref().map(|r| {
            // Search these fields too, to match the managers' server-side search.
            let texts = [&r.actor.address, &r.before, &r.after].map(|t| t.as_deref());
            let texts = texts.map(Option::unwrap_or_default).join(" ");
            let edits = Vec::from_iter(r.edits.iter().map(ToString::to_string)).join(" ");
            format!("{} {} {texts} {edits}", r.action, r.request)
        });
        let all = format!("{} {} {}", row.text, row.actor, record.unwrap_or_default());
        all.to_lowercase().contains(&filter.text)
            || row.index.to_string() == filter.text.replace(',', "")
    };
    filter
        .kind
        .as_ref()
        .is_none_or(|kind| row.kind == kind.as_str())
        && filter
            .actor
            .as_ref()
            .is_none_or(|actor| row.actor == *actor)
        && filter.since_ms.is_none_or(|since| row.at_ms >= since)
        && (filter.text.is_empty() || text())
}

fn event_row(event: &Event, record: Option<&AuditRecord>) -> ActivityLogRow {
    ActivityLogRow {
        index: event.index,
        position: event.position,
        at_ms: clock::parse(&event.time).unwrap_or_default(),
        mark: event::mark(event.kind),
        text: event.message.clone(),
        kind: kind(event.kind),
        actor: record.map(|r| r.actor.name.clone()).unwrap_or_default(),
        event: Some(event.clone()),
        record: record.cloned(),
    }
}

fn record_row(record: &AuditRecord) -> ActivityLogRow {
    ActivityLogRow {
        index: record.index,
        position: 0,
        at_ms: clock::parse(&record.time).unwrap_or_default(),
        mark: match record.action.as_str() {
            "publish" => StatusMark::Published,
            "rollback" | "abort-rollout" => StatusMark::RolledBack,
            "pause-rollout" | "freeze-fleet" => StatusMark::Held,
            _ => StatusMark::Dot,
        },
        text: describe_record(record),
        kind: action_category(&record.action),
        actor: record.actor.name.clone(),
        event: None,
        record: Some(record.clone()),
    }
}

/// Describes an audit record in a sentence, in the style of event messages.
fn describe_record(record: &AuditRecord) -> String {
    let (actor, subject) = (&record.actor.name, &record.subject);
    let action = record.action.as_str();
    let phrase = match action {
        "log-in" => return format!("{actor} signed in"),
        "sign-in" => "signed in as",
        "refuse-request" => "was refused",
        "read-secrets" => "read secrets with",
        "omit-records" => "left out",
        "set-enforcement" => "set the enforcement of",
        "write" => return format!("{actor} changed something"),
        "apply" => "applied",
        "rollback" => "rolled back, as",
        "transfer-leadership" => "gave the lead to",
        "set-log-level" => "set the log level of",
        "restart-gateway" => "restarted the gateway of",
        "invite-manager" => "invited a manager with",
        "set-declarations" => "set whether losses need a declaration in",
        "set-promotion-rule" => "set the promotion rule of",
        "set-variables" => "changed the variables of",
        "set-policy" => "set the rollout policy of",
        "set-check" => "set the external check",
        "remove-check" => "removed the external check",
        "freeze-fleet" => "froze fleet",
        "unfreeze-fleet" => "unfroze fleet",
        "restart-fleet" => "restarted the gateways of",
        "change-gateway" => "changed the engine of",
        "pause-rollout" => "paused the rollout of",
        "resume-rollout" => "resumed the rollout of",
        "approve-rollout" => "approved the rollout of",
        "abort-rollout" => "aborted the rollout of",
        "retry-rollout" => "retried the rollout of",
        _ => "",
    };
    if !phrase.is_empty() {
        return format!("{actor} {phrase} {subject}");
    }
    if let Some(happened) = action.strip_prefix("node-") {
        return format!("{subject} {happened}");
    }
    let (verb, object) = action.split_once('-').unwrap_or((action, ""));
    let suffix = match verb {
        _ if verb.ends_with("set") => "",
        _ if verb.ends_with('e') => "d",
        _ => "ed",
    };
    let object = object.replace('-', " ").replace("license", "licence");
    // Omit the kind of object if the subject already names it.
    let is_self_describing = subject.ends_with(&object)
        || subject.starts_with(&format!("{object} "))
        || subject.starts_with("the ")
        || subject.starts_with("a ");
    let object = if is_self_describing {
        String::new()
    } else {
        object + " "
    };
    format!("{actor} {verb}{suffix} {object}{subject}")
}

/// Infers a row's Raft term from the election events around it, or returns `None` if it is uncertain. `events` must be newest
/// first.
#[must_use]
pub fn term(events: &[Event], row: &ActivityLogRow, current_term: Option<u64>) -> Option<u64> {
    let (mut next, mut before) = (None, None);
    for event in events {
        if event.kind == EventKind::LeaderElected && before.is_none() {
            if event.index > row.index {
                next = clock::parse(&event.time);
            } else {
                before = event.term;
            }
        }
    }
    match next {
        None => before.or(current_term),
        Some(at_ms) => before.filter(|_| at_ms - row.at_ms > ELECTION_EVENT_DELAY_MS),
    }
}

/// Returns the time of the verification in Unix milliseconds, if it succeeded and covered the record at `index`.
#[must_use]
pub fn verified_at(chain: &AuditVerification, index: u64) -> Option<i64> {
    let is_covered = chain.from_index <= Some(index) && Some(index) <= chain.to_index;
    clock::parse(&chain.verified_at).filter(|_| chain.ok && is_covered)
}

/// Returns the category of an audit action, based on the words in its name.
fn action_category(action: &str) -> &'static str {
    let has = |words: &[&str]| action.split('-').any(|word| words.contains(&word));
    match action {
        _ if has(&["token", "log", "sign", "secrets", "refuse", "access"])
            && !action.ends_with("level") =>
        {
            "token"
        }
        _ if has(&["publish", "rollback", "fleet", "adopt", "diff", "apply"]) => "configuration",
        _ if has(&[
            "rollout",
            "policy",
            "enforcement",
            "team",
            "publication",
            "draft",
        ]) || action == "change-gateway" =>
        {
            "configuration"
        }
        _ if has(&["license"]) => "licence",
        _ if has(&["node", "drain", "undrain", "gateway", "level"]) && !has(&["feature"]) => "node",
        _ => "group",
    }
}

/// Returns the category of a kind of event, one of [`KINDS`].
#[must_use]
pub fn kind(kind: EventKind) -> &'static str {
    match kind {
        EventKind::NodeJoined
        | EventKind::NodeActive
        | EventKind::NodeUnreachable
        | EventKind::NodeDown
        | EventKind::NodeRemoved
        | EventKind::NodeRefused
        | EventKind::EnrollmentRefused
        | EventKind::NodeDrained
        | EventKind::NodeUndrained
        | EventKind::NodeLeaseEnded
        | EventKind::NodeMoved
        | EventKind::GatewayRestarted
        | EventKind::GatewayRestartFailed
        | EventKind::GossipBlocked
        | EventKind::GossipOpen => "node",
        EventKind::VersionPublished
        | EventKind::VersionApplied
        | EventKind::VersionRefused
        | EventKind::VersionsPruned
        | EventKind::DriftFound
        | EventKind::DriftGone
        | EventKind::TeamChanged
        | EventKind::TeamPublicationAdvanced
        | EventKind::ChangeAdvanced
        | EventKind::TeamPublicationFailed
        | EventKind::TeamPublicationReverted
        | EventKind::RolloutStarted
        | EventKind::RolloutAdvanced
        | EventKind::RolloutPaused
        | EventKind::RolloutResumed
        | EventKind::RolloutHalted
        | EventKind::RolloutRolledBack
        | EventKind::RolloutCompleted
        | EventKind::PolicyChanged
        | EventKind::ResourceChanged
        | EventKind::FleetFrozen
        | EventKind::FleetUnfrozen
        | EventKind::FleetCreated
        | EventKind::FleetRemoved => "configuration",
        EventKind::LicenseInstalled
        | EventKind::LicenseRemoved
        | EventKind::LicenseStateChanged
        | EventKind::LicenseNotice
        | EventKind::LicenseUnverified
        | EventKind::LicenseVerified => "licence",
        EventKind::TokenCreated | EventKind::TokenRevoked | EventKind::AccessRevoked => "token",
        EventKind::AlarmRaised | EventKind::AlarmCleared => "alarm",
        _ => "group",
    }
}

#[cfg(test)]
mod tests;
