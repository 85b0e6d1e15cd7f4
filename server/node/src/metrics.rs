//! The node's metrics in the Prometheus text format.

use std::fmt::Write;

use krakend_domain::MergedSeries;
use krakend_gossip::{MemberRole, MemberState};
use serde_json::Value;

use crate::runtime::ActiveEngine;
use crate::runtime::process::read_usage;
use crate::status::StatusReporter;

#[derive(Default)]
struct MetricsPage(String);

impl MetricsPage {
    /// Writes one metric family. `name` has no prefix, and each series is a label set with a value.
    fn family<L: AsRef<str>>(
        &mut self,
        name: &str,
        kind: &str,
        help: &str,
        series: impl IntoIterator<Item = (L, u64)>,
    ) {
        self.header(name, kind, help);
        for (labels, value) in series {
            let _ = writeln!(self.0, "krakend_node_{name}{} {value}", labels.as_ref());
        }
    }

    fn header(&mut self, name: &str, kind: &str, help: &str) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.0, "# HELP krakend_node_{name} {help}");
        let _ = writeln!(self.0, "# TYPE krakend_node_{name} {kind}");
    }

    /// Writes a latency histogram in seconds.
    fn histogram(&mut self, name: &str, help: &str, latency: &MergedSeries) {
        self.header(name, "histogram", help);
        for (bound, count) in latency.histogram() {
            let _ = writeln!(
                self.0,
                "krakend_node_{name}_bucket{{le=\"{bound}\"}} {count}"
            );
        }
        let seconds = latency.sum_us as f64 / 1_000_000.0;
        let _ = writeln!(self.0, "krakend_node_{name}_sum {seconds}");
        let _ = writeln!(
            self.0,
            "krakend_node_{name}_count {}",
            latency.latency_count()
        );
    }

    fn gauge(&mut self, name: &str, help: &str, value: u64) {
        self.family(name, "gauge", help, [("", value)]);
    }

    fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.family(name, "counter", help, [("", value)]);
    }
}

const STATES: [&str; 5] = ["standalone", "enrolling", "joining", "joined", "refused"];
const MODES: [&str; 3] = ["standalone", "cluster", "free"];

/// Renders the body of `/metrics`.
pub fn page(board: &StatusReporter) -> String {
    let status = board.json();
    let number = |value: &Value| value.as_u64().unwrap_or(0);
    let mut page = MetricsPage::default();
    let build = format!("{{version=\"{}\"}}", env!("CARGO_PKG_VERSION"));
    page.family("build_info", "gauge", "This program.", [(build, 1)]);
    page.gauge(
        "ready",
        "1 while the gateway serves.",
        u64::from(status["ready"] == true),
    );
    page.gauge(
        "draining",
        "1 while an operator wants no new traffic on this node.",
        u64::from(status["draining"] == true),
    );
    page.counter(
        "log_lines_dropped_total",
        "Log lines that were dropped because standard error was not read fast enough.",
        krakend_log::dropped_lines(),
    );
    page.gauge(
        "buffered_bytes",
        "Memory of requests that counts against max_buffer_bytes.",
        krakend_gateway::buffered_bytes() as u64,
    );
    page.gauge(
        "open_websockets",
        "WebSockets that the embedded gateway relays.",
        krakend_gateway::open_websockets(),
    );
    let ejected = board.runtime.ejected_hosts().into_iter();
    // JSON escapes the same characters that a label value must escape.
    let ejected = ejected.map(|it| (format!("{{host={}}}", Value::from(it.host)), 1));
    page.family(
        "backend_host_ejected",
        "gauge",
        "1 for each backend host that gets no requests because it fails.",
        ejected,
    );
    let one_of = |label: &'static str, all: &'static [&'static str], current: &Value| {
        let current = current.as_str().unwrap_or_default().to_owned();
        all.iter()
            .map(move |it| (format!("{{{label}=\"{it}\"}}"), u64::from(*it == current)))
    };
    let states = one_of("state", &STATES, &status["state"]);
    page.family(
        "session_state",
        "gauge",
        "1 for how it stands with the managers.",
        states,
    );
    let modes = one_of("mode", &MODES, &status["mode"]);
    page.family(
        "mode",
        "gauge",
        "1 for the limits that hold: of the cluster, or of the free version.",
        modes,
    );
    let lease = number(&status["lease"]["remaining_ms"]) / 1000;
    page.gauge(
        "lease_remaining_seconds",
        "Until the lease ends; 0 without one.",
        lease,
    );
    let duration = number(&status["lease"]["duration_ms"]) / 1000;
    page.gauge(
        "lease_duration_seconds",
        "What the lease was given for.",
        duration,
    );
    let desired = board.applier.desired();
    page.gauge("desired_epoch", "Epoch of the newest order.", desired.epoch);
    page.gauge(
        "desired_generation",
        "Generation of the newest order.",
        desired.generation,
    );
    page.gauge(
        "applied_epoch",
        "Epoch of what serves.",
        number(&status["applied"]["epoch"]),
    );
    page.gauge(
        "applied_generation",
        "Generation of what serves; behind the desired one while a version is fetched, or was refused.",
        number(&status["applied"]["generation"]),
    );
    page.gauge(
        "applied_version",
        "Number of the version that serves.",
        number(&status["applied"]["number"]),
    );
    let requests = board.totals.requests();
    let requests = requests.map(|(class, count)| (format!("{{code=\"{class}\"}}"), count));
    page.family(
        "gateway_requests_total",
        "counter",
        "Requests that the gateway has answered, as of the newest sample.",
        requests,
    );
    page.histogram(
        "gateway_request_duration_seconds",
        "From a request's head to the end of its answer, within 1 %, as of the newest sample.",
        &board.totals.latency(),
    );
    page.counter(
        "gateway_response_bytes_total",
        "Bytes of the bodies of the gateway's answers, as of the newest sample.",
        board.totals.bytes_sent(),
    );
    page.counter(
        "gateway_connections_total",
        "Client connections, as of the newest sample.",
        board.totals.connections(),
    );
    page.gauge(
        "gateway_open_connections",
        "Client connections that were open at the newest sample.",
        board.totals.open_connections(),
    );
    page.counter(
        "gateway_backend_errors_total",
        "Calls of backends without a usable answer, as of the newest sample.",
        board.totals.backend_errors(),
    );
    page.counter(
        "gateway_restarts_total",
        "How often a gateway that died was started again.",
        u64::from(board.runtime.restarts()),
    );
    add_process_metrics(&mut page, board);
    add_gossip_metrics(&mut page, board);
    page.gauge(
        "spool_samples",
        "Samples that wait for a manager.",
        number(&status["samples_waiting"]),
    );
    page.gauge(
        "spool_bytes",
        "Bytes of the samples that wait.",
        board.spool.bytes(),
    );
    page.counter(
        "spool_dropped_total",
        "Samples that were lost: damaged, or pushed out by newer ones.",
        board.spool.dropped(),
    );
    page.0
}

fn add_process_metrics(page: &mut MetricsPage, board: &StatusReporter) {
    let usage = read_usage(board.runtime.process_id());
    // The embedded gateway runs inside the node's process, so it has no series of its own.
    let all = match board.runtime.kind() {
        ActiveEngine::Embedded => vec![("node", usage.own)],
        ActiveEngine::Krakend { .. } => vec![("node", usage.own), ("gateway", usage.descendants)],
    };
    let label = |name: &str| format!("{{process=\"{name}\"}}");
    page.family(
        "memory_bytes",
        "gauge",
        "Resident memory of this program, and of KrakenD with all that it started.",
        all.iter().map(|(name, it)| (label(name), it.memory_bytes)),
    );
    page.family(
        "cpu_milliseconds_total",
        "counter",
        "Processor time of the same, of gateways that have ended as well.",
        all.iter().map(|(name, it)| (label(name), it.cpu_ms)),
    );
}

fn add_gossip_metrics(page: &mut MetricsPage, board: &StatusReporter) {
    let pool = board.gossip_members();
    let mut series = Vec::new();
    for (role, role_name) in [(MemberRole::Manager, "manager"), (MemberRole::Node, "node")] {
        for (state, name) in [
            (MemberState::Alive, "alive"),
            (MemberState::Suspect, "suspect"),
            (MemberState::Down, "down"),
            (MemberState::Left, "left"),
            (MemberState::Withdrawn, "withdrawn"),
        ] {
            let count = pool
                .iter()
                .filter(|it| it.role == role && it.state == state)
                .count();
            let labels = format!("{{role=\"{role_name}\",state=\"{name}\"}}");
            series.push((labels, count as u64));
        }
    }
    page.family(
        "gossip_members",
        "gauge",
        "Members that gossip knows, but for this one.",
        series,
    );
    let counters = board.gossip().map(|gossip| gossip.counters());
    let counters = counters.unwrap_or_default();
    let dropped = [
        ("bad_mac", counters.bad_mac),
        ("replayed", counters.replayed),
        ("malformed", counters.malformed + counters.oversized),
    ];
    page.family(
        "gossip_packets_dropped_total",
        "counter",
        "Gossip packets that changed nothing: not made with a key of the ring, seen before, not of the format. From 0 whenever \
         the node joins gossip.",
        dropped.map(|(reason, count)| (format!("{{reason=\"{reason}\"}}"), count)),
    );
    page.counter(
        "gossip_packets_received_total",
        "Gossip packets that arrived, dropped ones included. From 0 whenever the node joins gossip.",
        counters.packets_in,
    );
}
