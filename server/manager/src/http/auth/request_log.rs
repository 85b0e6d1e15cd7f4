//! Buffers what is audited about requests that write nothing: reads of secrets, sign-ins, refusals,
//! and the use of tokens. A response never waits for these records, so reads work without a leader.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use krakend_domain::{
    AuditActor, AuditChannel, AuditTrail, Command, FleetName, IdentityCommand, Millis,
    ObservedRequest, TokenId,
};
use parking_lot::Mutex;

use super::caller::ApiCaller;
use crate::{clock, http::ApiContext, propose::propose};

const FLUSH_INTERVAL: Duration = Duration::from_millis(500);
/// A manager that stops tries this long to write what it has buffered.
const FINAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// Within a window, repetitions of a request are counted instead of recorded.
const WINDOW_MS: Millis = 10 * 60_000;
/// The last use of a token is updated when it is this old.
const TOKEN_USE_PRECISION_MS: Millis = 5 * 60_000;
const MAX_BUFFERED_RECORDS: usize = 10_000;
const MAX_TEXT_CHARS: usize = 256;

/// The records that wait for a leader.
#[derive(Debug, Default)]
pub struct RequestLog(Mutex<Buffer>);

#[derive(Debug, Default)]
struct Buffer {
    pending: VecDeque<ObservedRequest>,
    window_start_ms: Millis,
    /// The requests that were recorded in this window, by source.
    recorded: BTreeMap<Source, BTreeMap<RequestKey, Repetitions>>,
    /// The requests for which the window or the buffer had no room.
    omitted: BTreeMap<AuditTrail, u64>,
    token_uses: BTreeMap<TokenId, Millis>,
}

/// Each source has its own allowance, so that strangers cannot crowd out the refusals of tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Access,
    RefusedToken,
    RefusedStranger,
}

impl Source {
    fn of(request: &ObservedRequest) -> Self {
        match (request.trail, request.actor.token_id) {
            (AuditTrail::Refusals, Some(_)) => Self::RefusedToken,
            (AuditTrail::Refusals, None) => Self::RefusedStranger,
            _ => Self::Access,
        }
    }

    /// The number of different requests that are recorded in one window.
    fn allowance(self) -> usize {
        match self {
            Self::Access => 5_000,
            Self::RefusedToken => 100,
            Self::RefusedStranger => 10,
        }
    }
}

/// Equal for repetitions of a request. A pipeline's tokens differ, so this has the actor's name.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RequestKey {
    actor: String,
    address: Option<String>,
    subject: String,
    fleet: Option<FleetName>,
    detail: Option<String>,
}

#[derive(Debug)]
struct Repetitions {
    last: ObservedRequest,
    count: u64,
}

impl RequestLog {
    /// Records a request that is rare enough for each one to count.
    pub fn record(&self, request: ObservedRequest) {
        self.0.lock().push(request);
    }

    /// Records a request, or counts it if the current window already has it.
    pub fn record_or_count(&self, mut request: ObservedRequest) {
        let texts = [
            &mut request.subject,
            &mut request.actor.request,
            &mut request.actor.name,
        ];
        for text in texts.into_iter().chain(&mut request.detail) {
            *text = text.chars().take(MAX_TEXT_CHARS).collect();
        }
        let key = RequestKey {
            actor: request.actor.name.clone(),
            address: request.actor.address.clone(),
            subject: request.subject.clone(),
            fleet: request.fleet.clone(),
            detail: request.detail.clone(),
        };
        let source = Source::of(&request);
        let mut buffer = self.0.lock();
        let recorded = buffer.recorded.entry(source).or_default();
        if let Some(repetitions) = recorded.get_mut(&key) {
            repetitions.count += 1;
            repetitions.last = request;
        } else if recorded.len() < source.allowance() {
            let last = request.clone();
            recorded.insert(key, Repetitions { last, count: 0 });
            buffer.push(request);
        } else {
            *buffer.omitted.entry(request.trail).or_default() += 1;
        }
    }

    pub fn note_token_use(&self, caller: &ApiCaller, now_ms: Millis) {
        let stored_ms = caller.details.last_used_ms;
        if stored_ms.is_none_or(|used_ms| used_ms + TOKEN_USE_PRECISION_MS <= now_ms) {
            self.0.lock().token_uses.insert(caller.id, now_ms);
        }
    }

    /// Records the counts of the current window, and begins the next.
    fn close_window(&self, manager: &str, now_ms: Millis) {
        let mut buffer = self.0.lock();
        buffer.window_start_ms = now_ms;
        let recorded = std::mem::take(&mut buffer.recorded);
        for Repetitions { mut last, count } in
            recorded.into_values().flat_map(BTreeMap::into_values)
        {
            if count == 0 {
                continue;
            }
            let detail = last.detail.map(|detail| format!(": {detail}"));
            let times = krakend_domain::plural(count, "time");
            last.detail = Some(format!("repeated {times}{}", detail.unwrap_or_default()));
            buffer.push(last);
        }
        for (trail, count) in std::mem::take(&mut buffer.omitted) {
            buffer.push(omission(trail, count, manager, now_ms));
        }
    }

    fn is_window_over(&self, now_ms: Millis) -> bool {
        now_ms.abs_diff(self.0.lock().window_start_ms) >= WINDOW_MS
    }
}

impl Buffer {
    fn push(&mut self, request: ObservedRequest) {
        // Refusals leave room for reads.
        let limit = match request.trail {
            AuditTrail::Refusals => MAX_BUFFERED_RECORDS / 2,
            AuditTrail::Access | AuditTrail::Writes => MAX_BUFFERED_RECORDS,
        };
        if self.pending.len() < limit {
            self.pending.push_back(request);
        } else {
            *self.omitted.entry(request.trail).or_default() += 1;
        }
    }
}

fn omission(trail: AuditTrail, count: u64, manager: &str, now_ms: Millis) -> ObservedRequest {
    ObservedRequest {
        trail,
        time_ms: now_ms,
        actor: AuditActor {
            token_id: None,
            name: manager.into(),
            role: None,
            address: None,
            via: AuditChannel::Manager,
            request: String::new(),
            action: None,
        },
        action: "omit-records".into(),
        subject: krakend_domain::plural(count, "request"),
        fleet: None,
        detail: Some("too many to record singly".into()),
    }
}

/// Writes the buffered records to the group until the manager stops.
pub async fn run(api: Arc<ApiContext>) {
    let log = &api.shared.request_log;
    log.close_window(&api.settings.name, clock::now_ms());
    let periodically = async {
        loop {
            tokio::time::sleep(FLUSH_INTERVAL).await;
            if log.is_window_over(clock::now_ms()) {
                log.close_window(&api.settings.name, clock::now_ms());
            }
            flush(&api).await;
        }
    };
    api.stop.run_until_cancelled(periodically).await;
    log.close_window(&api.settings.name, clock::now_ms());
    // Whatever remains is logged below.
    let _ = tokio::time::timeout(FINAL_FLUSH_TIMEOUT, flush(&api)).await;
    for request in &log.0.lock().pending {
        let ObservedRequest {
            actor,
            action,
            subject,
            ..
        } = request;
        tracing::warn!(
            "not in the audit trail: {action} {subject:?} by {:?}",
            actor.name
        );
    }
}

/// Proposes the buffered records in their order. A record whose outcome is unknown is proposed
/// again, because a duplicate is better than a gap.
async fn flush(api: &ApiContext) {
    let buffer = &api.shared.request_log.0;
    loop {
        let Some(request) = buffer.lock().pending.front().cloned() else {
            break;
        };
        if propose(&api.group, Command::RecordRequest(Box::new(request)))
            .await
            .is_err()
        {
            return;
        }
        buffer.lock().pending.pop_front();
    }
    let uses = std::mem::take(&mut buffer.lock().token_uses);
    if uses.is_empty() {
        return;
    }
    let command = IdentityCommand::RecordTokenUse(uses.clone().into_iter().collect());
    if propose(&api.group, Command::Identity(Box::new(command)))
        .await
        .is_err()
    {
        let mut buffer = buffer.lock();
        for (id, used_ms) in uses {
            buffer.token_uses.entry(id).or_insert(used_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(trail: AuditTrail, token: Option<u128>, subject: &str) -> ObservedRequest {
        let mut request = omission(trail, 0, "maria", 1);
        request.actor.token_id = token.map(TokenId::from_u128);
        request.subject = subject.into();
        request.detail = None;
        request
    }

    fn take(log: &RequestLog) -> Vec<ObservedRequest> {
        log.0.lock().pending.drain(..).collect()
    }

    #[test]
    fn a_repeated_request_is_recorded_once_and_counted_when_its_window_closes() {
        let log = RequestLog::default();
        for subject in ["v1", "v1", "v2", "v1"] {
            log.record_or_count(request(AuditTrail::Access, Some(1), subject));
        }
        assert_eq!(take(&log).len(), 2);
        log.close_window("first", WINDOW_MS);
        let [repeated] = take(&log).try_into().expect("one record");
        assert_eq!(repeated.subject, "v1");
        assert_eq!(repeated.detail.as_deref(), Some("repeated 2 times"));
        log.record_or_count(request(AuditTrail::Access, Some(1), "v1"));
        assert_eq!(take(&log).len(), 1);
    }

    #[test]
    fn a_flood_from_strangers_hides_neither_a_refused_token_nor_a_read() {
        let log = RequestLog::default();
        for number in 0..1_000 {
            log.record_or_count(request(AuditTrail::Refusals, None, &number.to_string()));
        }
        log.record_or_count(request(AuditTrail::Refusals, Some(1), "refused"));
        log.record_or_count(request(AuditTrail::Access, Some(1), "read"));
        log.close_window("first", WINDOW_MS);
        let subjects: Vec<_> = take(&log)
            .into_iter()
            .map(|record| record.subject)
            .collect();
        assert_eq!(subjects[10..], ["refused", "read", "990 requests"]);
    }

    #[test]
    fn a_full_buffer_counts_what_it_omits() {
        let log = RequestLog::default();
        for _ in 0..MAX_BUFFERED_RECORDS + 3 {
            log.record(request(AuditTrail::Access, Some(1), "backup"));
        }
        assert_eq!(take(&log).len(), MAX_BUFFERED_RECORDS);
        log.close_window("first", WINDOW_MS);
        assert_eq!(take(&log)[0].subject, "3 requests");
    }
}
