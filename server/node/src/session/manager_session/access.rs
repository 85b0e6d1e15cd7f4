//! Exchanges API keys, revocations and their usage with a manager.

use std::time::{Duration, Instant};

use krakend_gateway::samples::SampleDetail;
use krakend_proto::node as wire;
use krakend_proto::node::node_message::Message as Outbound;

use super::ManagerSession;
use crate::disk::run_blocking;
use crate::session::SessionEndReason;
use crate::session::state::SessionState;

const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Keeps a report below 1 MB.
const MAX_REPORTED_KEYS: usize = 10_000;

impl ManagerSession<'_> {
    /// The gateway has the changes when this returns, and so before it gets a version that the manager sends after them.
    pub(super) fn on_access_changes(&self, changes: wire::AccessChanges, state: &mut SessionState) {
        let Some(update) = state.access_update.add(changes) else {
            return;
        };
        let enrollment = update
            .is_full
            .then(|| self.node.store.identity().ok()?.enrolled);
        let lease_group = enrollment
            .flatten()
            .and_then(|it| it.group?.id.parse().ok());
        run_blocking(|| self.node.access.apply(update, lease_group));
    }

    /// Confirms what is saved, and reports at intervals. A report follows a confirmation at once, because it may have the
    /// restrictions that a restore has lost.
    pub(super) fn send_access_state(
        &self,
        saved: &wire::AccessCursor,
        state: &mut SessionState,
    ) -> Result<(), SessionEndReason> {
        let is_new = state.confirmed_access.as_ref() != Some(saved);
        if is_new {
            state.confirmed_access = Some(saved.clone());
            state.send(Outbound::AccessConfirmed(saved.clone()))?;
        }
        let is_due = state.access_reported.elapsed() >= REPORT_INTERVAL;
        if !is_due && !is_new {
            return Ok(());
        }
        let mut report = wire::AccessReport::default();
        if is_due {
            state.access_reported = Instant::now();
            report = self.take_usage();
        }
        report.retained = self.node.access.retained();
        self.send_access_report(report, state)
    }

    pub(super) fn send_access_report(
        &self,
        report: wire::AccessReport,
        state: &SessionState,
    ) -> Result<(), SessionEndReason> {
        if report == wire::AccessReport::default() {
            return Ok(());
        }
        state.send(Outbound::AccessReport(report))
    }

    pub(super) fn take_usage(&self) -> wire::AccessReport {
        let runtime = &self.node.runtime;
        let usage = runtime.access().take_usage(MAX_REPORTED_KEYS).into_iter();
        let usage = usage.map(|it| wire::ApiKeyUsage {
            digest: it.digest.to_vec().into(),
            requests: it.requests,
            errors: it.errors,
            last_used_ms: it.last_used_ms,
        });
        let shows_clients = self.node.settings.request_samples.detail == SampleDetail::Full;
        let limited = runtime.limiter().limited.take().into_iter();
        let limited = limited.map(|it| wire::LimitedClient {
            limit: it.limit,
            client: if shows_clients || !it.is_personal {
                it.client
            } else {
                "(hidden)".into()
            },
            is_shadow: it.is_shadow,
            requests: it.requests,
        });
        wire::AccessReport {
            usage: usage.collect(),
            limited: limited.collect(),
            retained: Vec::new(),
        }
    }
}
