//! Events and the audit trail as one list.

use std::cmp::Reverse;

use krakend_api::{AuditRecord, AuditVerification, Event, EventKind};

use super::event::{self, Mark};
use super::order::Ordered;
use super::{clock, timeline};

/// Before an election is told there may be writes of the new leader.
const UNSURE_MS: i64 = 5_000;

/// Which of the two lists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tab {
    #[default]
    All,
    Events,
    Audit,
}

/// A row.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    pub index: u64,
    pub position: u32,
    pub at_ms: i64,
    pub mark: Mark,
    pub text: String,
    /// One of [`KINDS`].
    pub kind: &'static str,
    pub by: String,
    pub event: Option<Event>,
    pub record: Option<AuditRecord>,
}

/// Kinds of rows, for the filter.
pub const KINDS: [&str; 6] = [
    "node",
    "configuration",
    "group",
    "licence",
    "token",
    "alarm",
];

/// What the reader wants to see.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    pub tab: Tab,
    /// Lower case.
    pub text: String,
    pub kind: Option<String>,
    pub who: Option<String>,
    /// Unix milliseconds.
    pub since_ms: Option<i64>,
}

/// Newest first, as both lists are. A write and the event that it caused are one row: they have the same log index.
#[must_use]
pub fn rows(events: &[Event], records: &[AuditRecord], filter: &Filter) -> Vec<Row> {
    let mut out = Vec::new();
    if filter.tab != Tab::Audit {
        for event in events.iter().filter(|e| event::is_shown(e)) {
            let record = match filter.tab {
                Tab::All => at(records, event.index, |r| r.index),
                _ => None,
            };
            // The first event of an entry carries the record.
            out.push(of_event(event, record.filter(|_| event.position == 0)));
        }
    }
    if filter.tab != Tab::Events {
        let events = if filter.tab == Tab::All { events } else { &[] };
        let alone = |r: &&AuditRecord| at(events, r.index, |e| e.index).is_none();
        let more: Vec<Row> = records.iter().filter(alone).map(of_record).collect();
        out.extend(more);
    }
    out.retain(|row| takes(row, filter));
    out.order_by_key(|row| Reverse((row.index, row.position)));
    out
}

/// One of what is ordered by falling index.
fn at<T>(list: &[T], index: u64, of: fn(&T) -> u64) -> Option<&T> {
    let found = list.binary_search_by(|it| index.cmp(&of(it)));
    found.ok().and_then(|at| list.get(at))
}

fn takes(row: &Row, filter: &Filter) -> bool {
    let text = || {
        let record = row.record.as_ref().map(|r| {
            // The managers search these texts, too.
            let texts = [&r.actor.address, &r.before, &r.after].map(|t| t.as_deref());
            let texts = texts.map(Option::unwrap_or_default).join(" ");
            format!("{} {} {texts}", r.action, r.request)
        });
        let all = format!("{} {} {}", row.text, row.by, record.unwrap_or_default());
        all.to_lowercase().contains(&filter.text)
            || row.index.to_string() == filter.text.replace(',', "")
    };
    filter
        .kind
        .as_ref()
        .is_none_or(|kind| row.kind == kind.as_str())
        && filter.who.as_ref().is_none_or(|who| row.by == *who)
        && filter.since_ms.is_none_or(|since| row.at_ms >= since)
        && (filter.text.is_empty() || text())
}

fn of_event(event: &Event, record: Option<&AuditRecord>) -> Row {
    Row {
        index: event.index,
        position: event.position,
        at_ms: clock::parse(&event.time).unwrap_or_default(),
        mark: event::mark(event.kind),
        text: event.message.clone(),
        kind: kind(event.kind),
        by: record.map(|r| r.actor.name.clone()).unwrap_or_default(),
        event: Some(event.clone()),
        record: record.cloned(),
    }
}

fn of_record(record: &AuditRecord) -> Row {
    Row {
        index: record.index,
        position: 0,
        at_ms: clock::parse(&record.time).unwrap_or_default(),
        mark: match record.action.as_str() {
            "publish" => Mark::Published,
            "rollback" | "abort-rollout" => Mark::RolledBack,
            "pause-rollout" | "freeze-fleet" => Mark::Held,
            _ => Mark::Dot,
        },
        text: told(record),
        kind: kind_of_write(&record.action),
        by: record.actor.name.clone(),
        event: None,
        record: Some(record.clone()),
    }
}

/// What was done in a sentence, as events tell it.
fn told(record: &AuditRecord) -> String {
    let (who, subject) = (&record.actor.name, &record.subject);
    let action = record.action.as_str();
    let did = match action {
        "log-in" => return format!("{who} signed in"),
        "write" => return format!("{who} changed something"),
        "rollback" => "rolled back, as",
        "transfer-leadership" => "gave the lead to",
        "set-log-level" => "set the log level of",
        "restart-gateway" => "restarted the gateway of",
        "invite-manager" => "invited a manager with",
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
    if !did.is_empty() {
        return format!("{who} {did} {subject}");
    }
    if let Some(happened) = action.strip_prefix("node-") {
        return format!("{subject} {happened}");
    }
    let (verb, what) = action.split_once('-').unwrap_or((action, ""));
    let past = match verb {
        _ if verb.ends_with("set") => "",
        _ if verb.ends_with('e') => "d",
        _ => "ed",
    };
    let what = what.replace('-', " ").replace("license", "licence");
    // Some subjects say what they are.
    let known =
        subject.ends_with(&what) || subject.starts_with("the ") || subject.starts_with("a ");
    let what = if known { String::new() } else { what + " " };
    format!("{who} {verb}{past} {what}{subject}")
}

/// The Raft term of a row, by the elections around it. `events` are newest first, `now` is the term of this moment.
#[must_use]
pub fn term(events: &[Event], row: &Row, now: Option<u64>) -> Option<u64> {
    let (mut next, mut before) = (None, None);
    for event in events {
        if event.kind == EventKind::LeaderElected && before.is_none() {
            match event.index > row.index {
                true => next = clock::parse(&event.time),
                false => before = timeline::term(&event.message),
            }
        }
    }
    match next {
        None => before.or(now),
        Some(at_ms) => before.filter(|_| at_ms - row.at_ms > UNSURE_MS),
    }
}

/// When the record of a log index was verified as a part of its chain, in Unix milliseconds.
#[must_use]
pub fn verified(chain: &AuditVerification, index: u64) -> Option<i64> {
    let is_part = chain.from_index <= Some(index) && Some(index) <= chain.to_index;
    clock::parse(&chain.verified_at).filter(|_| chain.ok && is_part)
}

/// The same of what somebody did, by the words of its name.
fn kind_of_write(action: &str) -> &'static str {
    let has = |words: &[&str]| action.split('-').any(|word| words.contains(&word));
    match action {
        _ if has(&["token", "log"]) && !action.ends_with("level") => "token",
        _ if has(&["publish", "rollback", "fleet", "adopt", "diff"]) => "configuration",
        _ if has(&["rollout", "policy"]) || action == "change-gateway" => "configuration",
        _ if has(&["license"]) => "licence",
        _ if has(&["node", "drain", "undrain", "gateway", "level"]) && !has(&["feature"]) => "node",
        _ => "group",
    }
}

/// The group that a kind of event belongs to.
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
        | EventKind::RolloutStarted
        | EventKind::RolloutAdvanced
        | EventKind::RolloutPaused
        | EventKind::RolloutResumed
        | EventKind::RolloutHalted
        | EventKind::RolloutRolledBack
        | EventKind::RolloutCompleted
        | EventKind::PolicyChanged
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
        EventKind::TokenCreated | EventKind::TokenRevoked => "token",
        EventKind::AlarmRaised | EventKind::AlarmCleared => "alarm",
        _ => "group",
    }
}

#[cfg(test)]
mod tests;
