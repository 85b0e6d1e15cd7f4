//! Tracks which peers do not respond and why, for status reports.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;

use crate::{rt::Instant, types::MemberId};

/// A peer is not reported until a call has been outstanding for this long, because the response may still arrive.
const GRACE_PERIOD: Duration = Duration::from_millis(500);
/// A peer that has not been called for this long is no longer reported, because it may have recovered.
const EXPIRY: Duration = Duration::from_secs(15);

/// The peers that have not responded to this manager's latest calls, with the errors. In a group without a leader, this is the
/// only information about reachability.
#[derive(Debug, Default)]
pub(crate) struct UnresponsivePeers(Mutex<BTreeMap<MemberId, UnresponsivePeriod>>);

/// The calls made to one peer since its last response.
#[derive(Debug)]
struct UnresponsivePeriod {
    first: Instant,
    last: Instant,
    reason: Option<String>,
}

impl UnresponsivePeers {
    /// Records the start of a call to `peer`.
    pub(super) fn record_request(&self, peer: MemberId, now: Instant) {
        let mut calls = self.0.lock();
        let calls = calls.entry(peer).or_insert(UnresponsivePeriod {
            first: now,
            last: now,
            reason: None,
        });
        calls.last = now;
    }

    /// Records the error with which the latest call failed.
    pub(super) fn record_failure(&self, peer: MemberId, reason: &str) {
        if let Some(calls) = self.0.lock().get_mut(&peer) {
            calls.reason = Some(reason.to_owned());
        }
    }

    pub(super) fn record_response(&self, from: MemberId) {
        self.0.lock().remove(&from);
    }

    /// Returns a message for operators on why `peer` does not respond. Returns `None` if it does respond, or was not called
    /// recently.
    pub(crate) fn reason(&self, peer: MemberId, now: Instant) -> Option<String> {
        let calls = self.0.lock();
        let calls = calls.get(&peer).filter(|it| {
            now.saturating_duration_since(it.first) >= GRACE_PERIOD
                && now.saturating_duration_since(it.last) <= EXPIRY
        })?;
        Some(calls.reason.clone().unwrap_or_else(|| "no answer".into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_error_is_reported_until_the_peer_responds_or_calls_stop() {
        let (peers, start, peer) = (
            UnresponsivePeers::default(),
            Instant::now(),
            MemberId::from(2),
        );
        let reason_at = |at| peers.reason(peer, at);
        assert_eq!(reason_at(start), None);
        peers.record_request(peer, start);
        assert_eq!(reason_at(start), None, "it has just been asked");
        assert_eq!(
            reason_at(start + GRACE_PERIOD).as_deref(),
            Some("no answer")
        );
        peers.record_failure(peer, "connection refused");
        let last = start + EXPIRY;
        peers.record_request(peer, last);
        assert_eq!(
            reason_at(last + EXPIRY).as_deref(),
            Some("connection refused")
        );
        assert_eq!(
            reason_at(last + EXPIRY + GRACE_PERIOD),
            None,
            "nobody asks any more"
        );
        peers.record_response(peer);
        assert_eq!(reason_at(last), None);
    }
}
