//! Sums a fleet's statistics by endpoint, without their latencies.

use std::collections::BTreeMap;

use crate::series::align_down;
use crate::{
    ClusterState, CountedEndpoint, EndpointRoute, EndpointSample, FleetName, HOUR_MS, MINUTE_MS,
    Millis, OTHER_SERIES, PackedSeries, SeriesKind, TieredWindowKey, WindowTier,
};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EndpointTraffic {
    pub requests: u64,
    /// The responses with a status of 500 or above.
    pub errors: u64,
    /// The start of the minute of the last request, or of its hour if that is over an hour ago.
    pub last_ms: Option<Millis>,
}

#[derive(Clone, Debug, Default)]
pub struct FleetTraffic {
    routes: BTreeMap<EndpointRoute, EndpointTraffic>,
    /// The start of the oldest window that was read.
    first_ms: Millis,
    /// The end of the last window in which some endpoints were summed as `(other)`.
    pub(super) summed_until_ms: Millis,
}

struct ScannedWindow {
    start_ms: Millis,
    end_ms: Millis,
    /// False for a minute whose requests an hour's window has too.
    is_counted: bool,
}

impl FleetTraffic {
    pub fn of(&self, endpoint: &CountedEndpoint) -> EndpointTraffic {
        let traffic = self.routes.get(&endpoint.route());
        traffic.copied().unwrap_or_default()
    }

    /// Whether some requests were summed as `(other)`, so that an endpoint may have more than it shows.
    pub fn has_summed_endpoints(&self) -> bool {
        self.summed_until_ms > 0
    }

    /// An endpoint without a request here has had none since this time.
    pub fn complete_since_ms(&self) -> Millis {
        self.first_ms.max(self.summed_until_ms)
    }

    fn add(&mut self, series: &PackedSeries<'_>, window: &ScannedWindow) {
        if series.kind != SeriesKind::Endpoint {
            return;
        }
        if series.first == OTHER_SERIES {
            self.summed_until_ms = self.summed_until_ms.max(window.end_ms);
            return;
        }
        let route = EndpointRoute::new(series.second, series.first);
        let traffic = self.routes.entry(route).or_default();
        for (status, count) in series.counters() {
            if status >= u64::from(EndpointSample::BYTES_SENT) || count == 0 {
                continue;
            }
            traffic.last_ms = traffic.last_ms.max(Some(window.start_ms));
            if window.is_counted {
                traffic.requests += count;
                traffic.errors += if status >= 500 { count } else { 0 };
            }
        }
    }
}

impl ClusterState {
    /// Reads the hours from the one that has `from_ms`. Its cost grows with hours times endpoints.
    pub fn fleet_traffic(&self, fleet: &FleetName, from_ms: Millis, now: Millis) -> FleetTraffic {
        let mut traffic = FleetTraffic {
            first_ms: now,
            ..FleetTraffic::default()
        };
        let folded_until_ms = self.folded_until_ms(fleet);
        let minutes_from_ms = folded_until_ms.min(now.saturating_sub(HOUR_MS));
        let hours = self.window_refs_from(WindowTier::FleetHour, align_down(from_ms, HOUR_MS));
        let minutes = self.window_refs_from(WindowTier::FleetMinute, minutes_from_ms);
        for (key, stored) in hours.chain(minutes) {
            if key.fleet != *fleet {
                continue;
            }
            let window = ScannedWindow::new(&key, folded_until_ms, now);
            traffic.first_ms = traffic.first_ms.min(key.start_ms);
            stored.for_each_series(|series| traffic.add(series, &window));
        }
        traffic
    }
}

impl ScannedWindow {
    fn new(key: &TieredWindowKey, folded_until_ms: Millis, now: Millis) -> Self {
        let is_hour = key.tier == WindowTier::FleetHour;
        let length_ms = if is_hour { HOUR_MS } else { MINUTE_MS };
        Self {
            start_ms: key.start_ms,
            end_ms: now.min(key.start_ms + length_ms),
            is_counted: is_hour || key.start_ms >= folded_until_ms,
        }
    }
}
