//! What KrakenD counts about its backends: cumulative figures of one process, turned into what is new since the last read.

mod exporter;
mod latency;
mod stats_page;

pub(crate) use latency::LatencyDistribution;

/// Calls of one backend since the last read.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct BackendCalls {
    /// See [`backend_names`].
    pub(crate) names: Vec<String>,
    /// Whether these calls failed.
    pub(crate) error: bool,
    /// How many.
    pub(crate) calls: u64,
    /// How long they took, as far as KrakenD says.
    pub(crate) latency: LatencyDistribution,
}

/// What a backend is called in KrakenD's figures and in our own tables: with its endpoint, and alone where KrakenD tells no
/// more. Each part may be as its author wrote it or as KrakenD compiled it: `/p/{id}` is `/p/{{.Id}}` or `/p/:id` there.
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
    match endpoint.is_empty() {
        true => vec![backend_only],
        false => vec![with_endpoint, backend_only],
    }
}

fn normalize_pattern(pattern: &str) -> String {
    let pattern = pattern
        .replace("{{.", ":")
        .replace('{', ":")
        .replace('}', "");
    pattern.to_lowercase()
}

/// Where a KrakenD tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MetricsSource {
    /// The Prometheus exporter of its OpenTelemetry, since 2.6: it lists what was called.
    Exporter,
    /// The page of `telemetry/metrics`. It lists what might be called, and sorts that list for each of its names when it is
    /// first asked: a second for 100 endpoints, half a minute for 500.
    StatsPage,
}

/// More backends than these are not worth the page's price.
const MAX_STATS_PAGE_BACKENDS: usize = 100;

impl MetricsSource {
    /// What a KrakenD of this version is asked when it has so many backends; `None` when it is better left alone. One that
    /// somebody built without telling its version is taken for a new one.
    pub(crate) fn select(version: &str, backends: usize) -> Option<Self> {
        let mut numbers = version.split(['.', '-']).map_while(|it| it.parse().ok());
        let version: Option<(u32, u32)> = numbers.next().zip(numbers.next());
        match version.is_some_and(|version| version < (2, 6)) {
            true => (backends <= MAX_STATS_PAGE_BACKENDS).then_some(Self::StatsPage),
            false => Some(Self::Exporter),
        }
    }

    /// What to ask for, and in which form.
    pub(crate) fn path_and_accept(self) -> (&'static str, &'static str) {
        match self {
            Self::Exporter => ("/metrics", exporter::ACCEPT),
            Self::StatsPage => ("/__stats", "application/json"),
        }
    }
}

/// What was already read from one process.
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

    /// What is new in an answer; remembers it.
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
