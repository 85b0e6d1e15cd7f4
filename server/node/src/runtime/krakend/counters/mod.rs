//! Converts the cumulative backend metrics of a KrakenD process into deltas since the last scrape.

mod exporter;
mod latency;
mod stats_page;

pub(crate) use latency::LatencyDistribution;

/// The calls to one backend since the last scrape.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct BackendCalls {
    /// The backend's lookup keys; see [`backend_names`].
    pub(crate) names: Vec<String>,
    /// Whether these calls failed.
    pub(crate) error: bool,
    /// The number of calls.
    pub(crate) calls: u64,
    /// The latency of the calls, estimated from KrakenD's metrics.
    pub(crate) latency: LatencyDistribution,
}

/// Returns the keys that match a backend in KrakenD's metrics to the configuration: one with its endpoint, and one without, for
/// metrics that lack the endpoint. Patterns are normalized, because KrakenD reports `/p/{id}` as `/p/{{.Id}}` or `/p/:id`.
pub(crate) fn backend_names(method: &str, endpoint: &str, pattern: &str) -> Vec<String> {
    let pattern = normalize_pattern(pattern);
    let slash = if pattern.starts_with('/') { "" } else { "/" };
    let backend_only = format!("{slash}{pattern}");
    let method = if method.is_empty() { "get" } else { method };
    let with_endpoint = format!(
        "{} {} {backend_only}",
        method.to_lowercase(),
        normalize_pattern(endpoint)
    );
    if endpoint.is_empty() {
        vec![backend_only]
    } else {
        vec![with_endpoint, backend_only]
    }
}

fn normalize_pattern(pattern: &str) -> String {
    let pattern = pattern
        .replace("{{.", ":")
        .replace('{', ":")
        .replace('}', "");
    pattern.to_lowercase()
}

/// The endpoint from which KrakenD's metrics are scraped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MetricsSource {
    /// KrakenD's OpenTelemetry exporter for Prometheus, available since 2.6. It lists only backends that were called.
    Exporter,
    /// The `/__stats` page of `telemetry/metrics`. It lists every configured backend, and on the first request sorts that list
    /// once per name. That takes a second for 100 endpoints, and half a minute for 500.
    StatsPage,
}

/// With more backends than this, the stats page is too expensive to scrape.
const MAX_STATS_PAGE_BACKENDS: usize = 100;

impl MetricsSource {
    /// Selects the source for this KrakenD version and number of backends, or `None` if scraping would cost too much. A build
    /// without a version number is assumed to be recent.
    pub(crate) fn select(version: &str, backends: usize) -> Option<Self> {
        let mut numbers = version.split(['.', '-']).map_while(|it| it.parse().ok());
        let version: Option<(u32, u32)> = numbers.next().zip(numbers.next());
        if version.is_some_and(|version| version < (2, 6)) {
            (backends <= MAX_STATS_PAGE_BACKENDS).then_some(Self::StatsPage)
        } else {
            Some(Self::Exporter)
        }
    }

    /// Returns the path and the `Accept` header of a scrape request.
    pub(crate) fn path_and_accept(self) -> (&'static str, &'static str) {
        match self {
            Self::Exporter => ("/metrics", exporter::ACCEPT),
            Self::StatsPage => ("/__stats", "application/json"),
        }
    }
}

/// The counter values last scraped from one process, against which deltas are computed.
pub(crate) enum CounterBaseline {
    Exporter(exporter::ExporterBaseline),
    StatsPage(stats_page::StatsPageBaseline),
}

impl CounterBaseline {
    pub(crate) fn new(source: MetricsSource) -> Self {
        match source {
            MetricsSource::Exporter => Self::Exporter(exporter::ExporterBaseline::default()),
            MetricsSource::StatsPage => Self::StatsPage(stats_page::StatsPageBaseline::default()),
        }
    }

    /// Returns the calls that are new in a scraped body, and updates the baseline.
    pub(crate) fn read_deltas(&mut self, body: &[u8]) -> Vec<BackendCalls> {
        match self {
            Self::Exporter(baseline) => baseline.read_deltas(body),
            Self::StatsPage(baseline) => baseline.read_deltas(body),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backend_has_one_name_however_it_is_written() {
        let written = backend_names("", "/e/{userName}", "b/{Id}.json");
        assert_eq!(written, backend_names("GET", "/e/:userName", "/b/:id.json"));
        assert_eq!(written[1..], backend_names("", "", "/b/{{.Id}}.json"));
    }

    #[test]
    fn an_old_krakend_is_scraped_only_if_its_stats_page_is_cheap() {
        assert_eq!(
            MetricsSource::select("2.13.8", 5000),
            Some(MetricsSource::Exporter)
        );
        assert_eq!(
            MetricsSource::select("2.6", 1),
            Some(MetricsSource::Exporter)
        );
        assert_eq!(
            MetricsSource::select("2.5.1-ee", 100),
            Some(MetricsSource::StatsPage)
        );
        assert_eq!(MetricsSource::select("2.5.1", 101), None);
        assert_eq!(
            MetricsSource::select("undefined", 5000),
            Some(MetricsSource::Exporter)
        );
    }
}
