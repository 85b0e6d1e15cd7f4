//! Records rejected enrolments as events. The callers are not authenticated, so each manager writes at most one a minute.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use krakend_domain::{Command, plural};
use parking_lot::Mutex;
use tonic::{Code, Status};

use super::NodeServiceContext;
use crate::propose::propose;

const EVENT_INTERVAL: Duration = Duration::from_secs(60);

/// Counts the rejected enrolments since the last event.
#[derive(Default)]
pub struct RejectionReporter(Mutex<SuppressedRejections>);

#[derive(Default)]
struct SuppressedRejections {
    since: Option<Instant>,
    count: u64,
}

impl RejectionReporter {
    /// Counts a rejection. If an event is due, returns the number of rejections suppressed since the last event.
    fn count(&self, now: Instant) -> Option<u64> {
        let mut suppressed = self.0.lock();
        if suppressed
            .since
            .is_some_and(|since| now.saturating_duration_since(since) < EVENT_INTERVAL)
        {
            suppressed.count += 1;
            return None;
        }
        suppressed.since = Some(now);
        Some(std::mem::take(&mut suppressed.count))
    }
}

/// Returns an enrolment's result unchanged, and reports it if the credential was rejected.
pub(super) async fn report_if_denied<T>(
    context: &NodeServiceContext,
    peer: Option<IpAddr>,
    result: Result<T, Status>,
) -> Result<T, Status> {
    if let Some(status) = result
        .as_ref()
        .err()
        .filter(|it| it.code() == Code::PermissionDenied)
    {
        report(context, peer, status.message()).await;
    }
    result
}

pub(super) async fn report(context: &NodeServiceContext, peer: Option<IpAddr>, reason: &str) {
    let Some(suppressed) = context.rejections.count(Instant::now()) else {
        return;
    };
    let machine = peer.map_or_else(
        || "a machine".to_owned(),
        |it| it.to_canonical().to_string(),
    );
    let mut message = format!(
        "{} refused to enrol {machine}: {reason}",
        context.settings.name
    );
    if suppressed > 0 {
        message += &format!(
            " ({} since the last such event)",
            plural(suppressed, "other refusal")
        );
    }
    tracing::warn!("{message}");
    if let Err(error) = propose(&context.group, Command::ReportRefusedEnrollment { message }).await
    {
        tracing::debug!("a refused enrolment was not recorded: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_refusals_gives_one_event_a_minute_with_their_count() {
        let (reporter, start) = (RejectionReporter::default(), Instant::now());
        let seconds = (0..=120).map(|it| start + Duration::from_secs(it));
        let events: Vec<_> = seconds.filter_map(|now| reporter.count(now)).collect();
        assert_eq!(events, [0, 59, 59]);
    }
}
