//! The `process_metrics` option of an exporter: the standard process metrics of Prometheus client libraries.

use std::fmt;
use std::fs;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

#[derive(Debug)]
pub struct ProcessCollector;

/// The CPU and memory usage from `/proc/self/stat`.
#[derive(Debug, PartialEq)]
struct ProcessUsage {
    cpu_ticks: u64,
    virtual_bytes: u64,
    resident_pages: u64,
}

impl ProcessUsage {
    fn parse(stat: &str) -> Option<Self> {
        // Split at the last `)`, because the process name may contain any character.
        let (_, fields) = stat.rsplit_once(')')?;
        let fields: Vec<_> = fields.split_whitespace().collect();
        let number = |index: usize| fields.get(index)?.parse::<u64>().ok();
        Some(ProcessUsage {
            cpu_ticks: number(11)? + number(12)?,
            virtual_bytes: number(20)?,
            resident_pages: number(21)?,
        })
    }
}

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
        let Some(usage) = ProcessUsage::parse(&stat) else {
            return Ok(());
        };
        let cpu = ConstCounter::new(usage.cpu_ticks as f64 / clock_ticks_per_second() as f64);
        let metric_encoder = encoder.encode_descriptor(
            "process_cpu_seconds",
            "CPU time spent",
            None,
            cpu.metric_type(),
        )?;
        cpu.encode(metric_encoder)?;
        let open_files = fs::read_dir("/proc/self/fd").map_or(0, Iterator::count);
        let max_files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let memory = usage.resident_pages as f64 * page_size() as f64;
        for (name, help, value) in [
            ("process_resident_memory_bytes", "Memory in use", memory),
            (
                "process_virtual_memory_bytes",
                "Memory that is laid out",
                usage.virtual_bytes as f64,
            ),
            (
                "process_open_fds",
                "Open files and connections",
                open_files as f64,
            ),
            ("process_max_fds", "Most of them", max_files as f64),
        ] {
            let gauge = ConstGauge::new(value);
            let metric_encoder =
                encoder.encode_descriptor(name, help, None, gauge.metric_type())?;
            gauge.encode(metric_encoder)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_line_is_read_whatever_the_program_is_called() {
        let line = "7 (a) b) S 1 2 3 4 5 6 7 8 9 10 150 50 13 14 15 16 17 18 19 4096 3 22";
        let usage = ProcessUsage {
            cpu_ticks: 200,
            virtual_bytes: 4096,
            resident_pages: 3,
        };
        assert_eq!(ProcessUsage::parse(line), Some(usage));
        assert_eq!(ProcessUsage::parse(""), None);
    }
}
