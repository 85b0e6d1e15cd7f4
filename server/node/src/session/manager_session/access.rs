//! Exchanges API keys, revocations and their usage with a manager.

use std::time::{Duration, Instant};

use krakend_gateway::samples::SampleDetail;
use krakend_proto::decode_served_sample;
use krakend_proto::node as wire;
use krakend_proto::node::node_message::Message as Outbound;

use super::ManagerSession;
use crate::disk::run_blocking;
use crate::session::SessionEndReason;
use crate::session::state::SessionState;
use crate::statistics::{MAX_FINAL_USAGE_PARTS, SampleBatch, take_usage};

const REPORT_INTERVAL: Duration = Duration::from_secs(5);

impl ManagerSession<'_> {
    /// The gateway has the changes when this returns, and so before it gets a version that the manager sends after them.
    pub(super) fn on_access_changes(&self, changes: wire::AccessChanges, state: &mut SessionState) {
        self.node.access.record_manager_contact();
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
            report = self.take_report();
        }
        report.retained = self.node.access.retained();
        self.send_access_report(report, state)
    }

    /// Reports the remaining counts before the node stops.
    pub(super) fn flush_reports(&self, state: &SessionState) -> Result<(), SessionEndReason> {
        for _ in 0..MAX_FINAL_USAGE_PARTS {
            self.send_access_report(self.take_report(), state)?;
        }
        Ok(())
    }

    /// Reports the usage of an acknowledged batch to a leader that has not read it from the samples.
    pub(super) fn send_unread_usage(
        &self,
        state: &mut SessionState,
    ) -> Result<(), SessionEndReason> {
        let usage = std::mem::take(&mut state.unread_usage);
        self.send_access_report(usage_report(usage), state)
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

    /// Has the usage only on a node without a seat, which uploads no samples.
    fn take_report(&self) -> wire::AccessReport {
        let runtime = &self.node.runtime;
        let mut usage = Vec::new();
        if self.node.spool.is_seatless() {
            usage = take_usage(runtime.access());
        }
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
            limited: limited.collect(),
            ..usage_report(usage)
        }
    }
}

pub(super) fn batch_usage(batch: &SampleBatch) -> Vec<wire::ApiKeyUsage> {
    let samples = batch.samples.iter();
    let samples = samples.filter_map(|bytes| decode_served_sample(bytes).ok());
    samples.flat_map(|sample| sample.usage).collect()
}

fn usage_report(usage: Vec<wire::ApiKeyUsage>) -> wire::AccessReport {
    wire::AccessReport {
        names_endpoints: !usage.is_empty(),
        usage,
        ..wire::AccessReport::default()
    }
}
