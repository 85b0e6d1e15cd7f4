//! One export to a collector, with its deadline and its real outcome.
//!
//! The exporter returns success when a collector rejects a part of the data, and only emits a `tracing` event. So each export
//! runs with a subscriber of its own that reads this event's fields.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use opentelemetry_otlp::RetryPolicy;
use opentelemetry_sdk::error::{OTelSdkError, OTelSdkResult};
use parking_lot::Mutex;
use tracing::field::{Field, Visit};
use tracing::instrument::WithSubscriber as _;
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Dispatch, Event, Metadata, Subscriber};

const REJECTION_FIELDS: [&str; 2] = ["rejected_spans", "rejected_data_points"];

/// A collector did not accept all the data of an export.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    #[error(transparent)]
    Failed(#[from] OTelSdkError),
    #[error("it timed out")]
    Timeout,
    #[error("it rejected {} items: {:?}", .0.count, .0.reason)]
    PartlyRejected(PartialRejection),
}

#[derive(Debug, Default)]
pub struct PartialRejection {
    count: i64,
    reason: String,
}

/// Retries until the export's timeout, so that a collector's restart loses nothing.
pub fn retry_policy() -> RetryPolicy {
    RetryPolicy::recommended()
        .with_max_retries(usize::MAX)
        .with_max_delay(Duration::from_secs(2))
}

/// Runs the exports of one exporter, one at a time.
pub struct ExportWatcher {
    dispatch: Dispatch,
    rejection: Arc<Mutex<PartialRejection>>,
}

impl ExportWatcher {
    pub fn new() -> Self {
        let rejection = Arc::<Mutex<PartialRejection>>::default();
        Self {
            dispatch: Dispatch::new(RejectionSubscriber(rejection.clone())),
            rejection,
        }
    }

    pub async fn run(
        &self,
        export: impl Future<Output = OTelSdkResult>,
        timeout: Duration,
    ) -> Result<(), ExportError> {
        let export = export.with_subscriber(self.dispatch.clone());
        let result = tokio::time::timeout(timeout, export).await;
        let mut rejection = self.rejection.lock();
        let rejection = std::mem::take(&mut *rejection);
        result.map_err(|_| ExportError::Timeout)??;
        match rejection.count {
            0 => Ok(()),
            _ => Err(ExportError::PartlyRejected(rejection)),
        }
    }
}

struct RejectionSubscriber(Arc<Mutex<PartialRejection>>);

impl Subscriber for RejectionSubscriber {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let mut fields = metadata.fields().iter();
        fields.any(|it| REJECTION_FIELDS.contains(&it.name()))
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::WARN)
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut *self.0.lock());
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

impl Visit for PartialRejection {
    fn record_i64(&mut self, field: &Field, value: i64) {
        if REJECTION_FIELDS.contains(&field.name()) {
            self.count = value;
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "error_message" {
            value.clone_into(&mut self.reason);
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn fmt::Debug) {}
}
