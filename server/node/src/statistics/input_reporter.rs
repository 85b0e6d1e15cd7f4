//! Decides when to report the names that an endpoint's clients send. A new name goes out with the next statistics, and
//! counts of known names ever more rarely, so that they add little to the log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use krakend_domain::{CountedEndpoint, InputReport};
use krakend_proto::MAX_INPUTS_BYTES;
use krakend_usage::{InputCounts, InputName, NameMatch};

const MAX_REPORT_INTERVAL: Duration = Duration::from_secs(600);
/// Bounds the memory for endpoints that have been removed.
const MAX_IDLE_TIME: Duration = Duration::from_secs(3_600);
/// Clients can invent names without end. Beyond this many, theirs wait for the next report.
const MAX_URGENT_NAMES: usize = 64;
/// An upper bound for the encoded counts of an endpoint or a name.
const ENTRY_OVERHEAD_BYTES: usize = 24;

#[derive(Debug, Default)]
pub struct InputReporter {
    endpoints: BTreeMap<CountedEndpoint, EndpointProgress>,
}

#[derive(Debug, Default)]
struct EndpointProgress {
    pending: InputCounts,
    reported_requests: u64,
    reported_names: BTreeSet<InputName>,
    reported_at: Option<Instant>,
}

impl EndpointProgress {
    fn is_due(&self, now: Instant) -> bool {
        if self.pending.requests == 0 {
            return false;
        }
        let has_room = self.reported_names.len() < MAX_URGENT_NAMES;
        let has_new_name = self.pending.names.iter().any(|(name, count)| {
            (count.matched == NameMatch::Listed || has_room) && !self.reported_names.contains(name)
        });
        let is_recent = |reported_at| now < reported_at + MAX_REPORT_INTERVAL;
        has_new_name
            || self.pending.requests >= self.reported_requests
            || !self.reported_at.is_some_and(is_recent)
    }

    fn take(&mut self, now: Instant) -> InputCounts {
        self.reported_at = Some(now);
        self.reported_requests += self.pending.requests;
        for (name, count) in &self.pending.names {
            if count.matched == NameMatch::Listed || self.reported_names.len() < MAX_URGENT_NAMES {
                self.reported_names.insert(name.clone());
            }
        }
        std::mem::take(&mut self.pending)
    }
}

impl InputReporter {
    pub fn add(&mut self, reports: Vec<InputReport>) {
        for InputReport { endpoint, counts } in reports {
            let progress = self.endpoints.entry(endpoint).or_default();
            progress.pending.merge(counts);
        }
    }

    /// Treats every name as new, because a new leader may lack the last report, or come from a backup.
    pub fn begin_session(&mut self) {
        for progress in self.endpoints.values_mut() {
            progress.reported_names.clear();
        }
    }

    /// Returns as many of the due reports as fit into one batch, the longest waiting first.
    pub fn take_due(&mut self, now: Instant) -> Vec<InputReport> {
        self.endpoints.retain(|_, progress| {
            let is_recent = |reported_at| now < reported_at + MAX_IDLE_TIME;
            progress.pending.requests > 0 || progress.reported_at.is_some_and(is_recent)
        });
        let all = self.endpoints.iter_mut();
        let mut due = Vec::from_iter(all.filter(|(_, progress)| progress.is_due(now)));
        due.sort_by_key(|(_, progress)| progress.reported_at);
        let mut bytes = ENTRY_OVERHEAD_BYTES;
        let mut reports = Vec::new();
        for (endpoint, progress) in due {
            let names = progress.pending.names.keys().map(|name| &name.text);
            let texts = names.chain([&endpoint.method, &endpoint.path]);
            bytes += texts
                .map(|text| text.len() + ENTRY_OVERHEAD_BYTES)
                .sum::<usize>();
            if bytes > MAX_INPUTS_BYTES {
                break;
            }
            reports.push(InputReport {
                endpoint: endpoint.clone(),
                counts: progress.take(now),
            });
        }
        reports
    }
}

#[cfg(test)]
mod tests {
    use krakend_proto::{decode_inputs, encode_inputs};
    use krakend_usage::{InputKind, NameCount};

    use super::*;

    const SAMPLE_PERIOD: Duration = Duration::from_secs(10);

    fn report(path: &str, name: &str) -> InputReport {
        let count = NameCount {
            matched: NameMatch::Listed,
            requests: 10,
        };
        InputReport {
            endpoint: CountedEndpoint {
                method: "GET".into(),
                path: path.into(),
            },
            counts: InputCounts {
                requests: 10,
                names: [(InputName::new(InputKind::Query, name), count)].into(),
            },
        }
    }

    #[test]
    fn steady_counts_are_reported_rarely_and_a_new_name_or_session_at_once() {
        let mut reporter = InputReporter::default();
        let mut now = Instant::now();
        let mut reports = Vec::new();
        for _ in 0..360 {
            now += SAMPLE_PERIOD;
            reporter.add(vec![report("/a", "page")]);
            reports.extend(reporter.take_due(now));
        }
        assert_eq!(reports.len(), 11);
        reporter.add(vec![report("/a", "sort")]);
        reports.extend(reporter.take_due(now));
        let requests = reports.iter().map(|report| report.counts.requests);
        assert_eq!(requests.sum::<u64>(), 3_610);

        reporter.add(vec![report("/a", "page")]);
        assert_eq!(reporter.take_due(now), []);
        reporter.begin_session();
        assert_eq!(reporter.take_due(now).len(), 1);
    }

    #[test]
    fn ten_thousand_busy_endpoints_all_get_their_turn() {
        let mut reporter = InputReporter::default();
        let mut reported = BTreeSet::new();
        for turn in 0..5 {
            let paths = (0..10_000).map(|index| format!("/endpoint/{index}"));
            reporter.add(paths.map(|path| report(&path, "page")).collect());
            let batch = reporter.take_due(Instant::now() + SAMPLE_PERIOD * turn);
            let received = decode_inputs(&encode_inputs(&batch));
            reported.extend(received.into_iter().map(|report| report.endpoint));
        }
        assert_eq!(reported.len(), 10_000);
    }
}
