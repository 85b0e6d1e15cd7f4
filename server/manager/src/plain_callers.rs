//! Names the callers that still use plain HTTP after an upgrade, which the raise of the feature level
//! would lock out. Each manager notes them in the audit trail, so every manager can name all of them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use krakend_alerting::{ActiveAlarm, AlarmKind};
use krakend_domain::{
    AuditActor, AuditChannel, AuditTrail, ClusterState, DAY_MS, HOUR_MS, Millis, ObservedRequest,
    SAFE_DEFAULTS_LEVEL, plural,
};
use parking_lot::Mutex;

use crate::clock::rfc3339;

const AUDIT_ACTION: &str = "use-plain-http";
/// A caller is recorded once in this time, so that a scraper does not displace the trail's other records.
const PERIOD_MS: Millis = HOUR_MS;
const MAX_CALLERS_PER_PERIOD: usize = 200;
/// Long enough to include a daily job.
const LOOKBACK_MS: Millis = DAY_MS + PERIOD_MS;
const MAX_NAMES_IN_ALARM: usize = 5;

/// The callers that this manager has recorded in the current period.
#[derive(Debug, Default)]
pub struct PlainCallerThrottle(Mutex<RecordedCallers>);

#[derive(Debug, Default)]
struct RecordedCallers {
    period: u64,
    callers: BTreeSet<(String, IpAddr)>,
}

impl PlainCallerThrottle {
    /// Returns the audit record, unless this period already has one for the caller.
    pub fn first_in_period(
        &self,
        name: String,
        address: IpAddr,
        now_ms: Millis,
    ) -> Option<ObservedRequest> {
        let mut recorded = self.0.lock();
        if recorded.period != now_ms / PERIOD_MS {
            recorded.period = now_ms / PERIOD_MS;
            recorded.callers.clear();
        }
        if recorded.callers.len() >= MAX_CALLERS_PER_PERIOD
            || !recorded.callers.insert((name.clone(), address))
        {
            return None;
        }
        Some(ObservedRequest {
            trail: AuditTrail::Access,
            time_ms: now_ms,
            action: AUDIT_ACTION.into(),
            subject: format!("{name} at {address}"),
            actor: AuditActor {
                token_id: None,
                name,
                role: None,
                address: Some(address.to_string()),
                via: AuditChannel::Api,
                request: String::new(),
                action: None,
            },
            fleet: None,
            detail: None,
        })
    }
}

pub fn alarm(state: &ClusterState, now_ms: Millis) -> Option<ActiveAlarm> {
    let callers = recent_callers(state, now_ms)?;
    let alarm = ActiveAlarm::new(AlarmKind::PlainHttp, callers.since_ms, callers.description);
    Some(alarm.advice("; switch them to https:// before `feature-level raise`"))
}

/// Describes the callers that a raise to `level` would lock out.
pub fn cut_off_by(state: &ClusterState, level: u32, now_ms: Millis) -> Option<String> {
    if level < SAFE_DEFAULTS_LEVEL {
        return None;
    }
    Some(recent_callers(state, now_ms)?.description)
}

struct RecentCallers {
    since_ms: Millis,
    description: String,
}

fn recent_callers(state: &ClusterState, now_ms: Millis) -> Option<RecentCallers> {
    if state.meta().feature_level >= SAFE_DEFAULTS_LEVEL {
        return None;
    }
    let newest_first = state.audit_chain(AuditTrail::Access).records_from(0).rev();
    let recent = newest_first.take_while(|record| record.time_ms + LOOKBACK_MS > now_ms);
    let mut last_seen = BTreeMap::new();
    let mut since_ms = None;
    for record in recent.filter(|record| record.action == AUDIT_ACTION) {
        last_seen
            .entry(record.subject.as_str())
            .or_insert(record.time_ms);
        since_ms = Some(record.time_ms);
    }
    let mut callers = Vec::from_iter(last_seen);
    callers.sort_by_key(|(_, time_ms)| std::cmp::Reverse(*time_ms));
    let named = callers.iter().take(MAX_NAMES_IN_ALARM);
    let named = named.map(|(caller, time_ms)| format!("{caller} ({})", rfc3339(*time_ms)));
    let description = format!(
        "{} used plain HTTP across the network, which ends with feature level {SAFE_DEFAULTS_LEVEL}: {}",
        plural(callers.len(), "caller"),
        Vec::from_iter(named).join(", ")
    );
    Some(RecentCallers {
        since_ms: since_ms?,
        description,
    })
}

#[cfg(test)]
mod tests {
    use krakend_domain::{Command, Digest, LogEntry, TokenRecord, TokenRole};

    use super::*;

    const NOW_MS: Millis = 1_800_000_000_000;

    #[test]
    fn a_plain_caller_is_recorded_hourly_and_named_for_a_day_or_until_the_raise() {
        let throttle = PlainCallerThrottle::default();
        let call = |now_ms| throttle.first_in_period("ci".into(), [192, 0, 2, 7].into(), now_ms);
        let record = call(NOW_MS).expect("the first");
        assert!(call(NOW_MS + 1).is_none() && call(NOW_MS + PERIOD_MS).is_some());

        let raise = |level| Command::RaiseFeatureLevel {
            level,
            by: "admin".into(),
        };
        let bootstrap = Command::Bootstrap {
            group_id: uuid::Uuid::max(),
            first_token: TokenRecord {
                id: uuid::Uuid::nil(),
                name: "admin".into(),
                role: TokenRole::Admin,
                sha256: Digest::default(),
                created_by: "test".into(),
                expires_ms: None,
            },
        };
        let mut state = ClusterState::default();
        let commands = [
            bootstrap,
            raise(14),
            Command::RecordRequest(Box::new(record)),
        ];
        for (index, command) in (1..).zip(commands) {
            let entry = LogEntry {
                time_ms: NOW_MS,
                command,
            };
            state.apply(index, &entry).result.expect("applied");
        }
        let raised = alarm(&state, NOW_MS + DAY_MS).expect("an alarm");
        assert!(
            format!("{raised:?}").contains("ci at 192.0.2.7"),
            "{raised:?}"
        );
        assert!(alarm(&state, NOW_MS + LOOKBACK_MS).is_none());
        assert!(cut_off_by(&state, SAFE_DEFAULTS_LEVEL, NOW_MS).is_some());
        assert!(cut_off_by(&state, SAFE_DEFAULTS_LEVEL - 1, NOW_MS).is_none());
        let entry = LogEntry {
            time_ms: NOW_MS,
            command: raise(SAFE_DEFAULTS_LEVEL),
        };
        state.apply(4, &entry).result.expect("raised");
        assert!(alarm(&state, NOW_MS).is_none());
    }
}
