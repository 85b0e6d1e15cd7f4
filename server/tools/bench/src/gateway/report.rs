//! Reports each server's median results, and its throughput relative to KrakenD.

use std::collections::BTreeMap;
use std::fmt;

use comfy_table::Table;
use serde::Serialize;

use super::load::LoadMetrics;
use super::servers::SERVERS;

/// The results of all servers for one kind of request.
#[derive(Clone, Debug, Serialize)]
pub struct GatewayReportRow {
    pub name: &'static str,
    #[serde(flatten)]
    pub servers: BTreeMap<&'static str, LoadMetrics>,
    #[serde(skip)]
    rounds: Vec<(&'static str, LoadMetrics)>,
}

/// The results of the whole gateway benchmark.
#[derive(Clone, Debug, Default, Serialize)]
pub struct GatewayReport {
    pub rows: Vec<GatewayReportRow>,
}

impl GatewayReportRow {
    pub fn new(name: &'static str) -> Self {
        GatewayReportRow {
            name,
            servers: BTreeMap::new(),
            rounds: Vec::new(),
        }
    }

    pub fn add(&mut self, server: &'static str, metrics: LoadMetrics) {
        self.rounds.push((server, metrics));
    }

    /// Computes the median of each metric separately over the rounds.
    pub fn medians(mut self) -> Self {
        for server in &SERVERS {
            let median_of = |metric: fn(&LoadMetrics) -> f64| {
                let rounds = self.rounds.iter().filter(|it| it.0 == server.name);
                let mut all: Vec<f64> = rounds.map(|it| metric(&it.1)).collect();
                all.sort_by(f64::total_cmp);
                all.get(all.len() / 2).copied()
            };
            let Some(per_s) = median_of(|it| it.per_s) else {
                continue;
            };
            let median = |metric| median_of(metric).unwrap_or_default();
            let metrics = LoadMetrics {
                requests: median(|metrics| metrics.requests as f64) as u64,
                per_s,
                p50_ms: median(|it| it.p50_ms),
                p99_ms: median(|it| it.p99_ms),
                errors: 0,
                cpu_s: median(|it| it.cpu_s),
                cpu_us_per_request: median(|it| it.cpu_us_per_request),
                memory_mb: median(|it| it.memory_mb),
            };
            self.servers.insert(server.name, metrics);
        }
        self
    }
}

impl fmt::Display for GatewayReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::new();
        table.set_header([
            "",
            "",
            "requests/s",
            "to KrakenD",
            "to HAProxy",
            "p50 ms",
            "p99 ms",
            "CPU µs each",
            "peak MiB",
        ]);
        for row in &self.rows {
            for server in SERVERS
                .iter()
                .filter_map(|it| row.servers.get_key_value(it.name))
            {
                let (name, it) = server;
                let ratio_to = |peer: &str| {
                    let peer = row.servers.get(peer);
                    peer.map(|peer| format!("{:.2}", it.per_s / peer.per_s))
                        .unwrap_or_default()
                };
                table.add_row([
                    row.name.to_owned(),
                    (*name).to_owned(),
                    format!("{:.0}", it.per_s),
                    ratio_to("krakend"),
                    ratio_to(if name.ends_with("door") {
                        "ha-door"
                    } else {
                        "haproxy"
                    }),
                    format!("{:.2}", it.p50_ms),
                    format!("{:.2}", it.p99_ms),
                    format!("{:.1}", it.cpu_us_per_request),
                    format!("{:.0}", it.memory_mb),
                ]);
            }
        }
        write!(f, "{table}")
    }
}
