//! Exchanges API keys, revocations and their usage with a manager.

use std::time::{Duration, Instant};

use krakend_gateway::KeyUsage;
use krakend_gateway::samples::SampleDetail;
use krakend_proto::node as wire;
use krakend_proto::node::node_message::Message as Outbound;

use super::ManagerSession;
use crate::disk::run_blocking;
use crate::session::SessionEndReason;
use crate::session::state::SessionState;

const REPORT_INTERVAL: Duration = Duration::from_secs(5);
const MAX_USAGE_BYTES: usize = 900_000;
/// A node that stops sends up to this many reports at once.
const MAX_FINAL_REPORTS: usize = 8;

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

    /// Reports the remaining usage before the node stops.
    pub(super) fn flush_usage(&self, state: &SessionState) -> Result<(), SessionEndReason> {
        for _ in 0..MAX_FINAL_REPORTS {
            self.send_access_report(self.take_usage(), state)?;
        }
        Ok(())
    }

    fn send_access_report(
        &self,
        report: wire::AccessReport,
        state: &SessionState,
    ) -> Result<(), SessionEndReason> {
        if report == wire::AccessReport::default() {
            return Ok(());
        }
        state.send(Outbound::AccessReport(report))
    }

    fn take_usage(&self) -> wire::AccessReport {
        let runtime = &self.node.runtime;
        let usage = runtime.access().take_usage(MAX_USAGE_BYTES);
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
            names_endpoints: !usage.is_empty(),
            usage: usage.into_iter().map(usage_to_wire).collect(),
            limited: limited.collect(),
            retained: Vec::new(),
        }
    }
}

fn usage_to_wire(usage: KeyUsage) -> wire::ApiKeyUsage {
    let mut reported = wire::ApiKeyUsage {
        digest: usage.digest.map(Vec::from).unwrap_or_default().into(),
        requests: usage.requests,
        errors: usage.errors,
        rejections: usage.rejections,
        last_used_ms: usage.last_used_ms,
        ..wire::ApiKeyUsage::default()
    };
    if let Some(endpoint) = usage.endpoint {
        reported.method.clone_from(&endpoint.method);
        reported.path.clone_from(&endpoint.path);
    }
    reported
}
