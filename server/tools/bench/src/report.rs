//! Reports both groups' results side by side, as tables or JSON.

use comfy_table::Table;
use serde::Serialize;

use crate::load::LoadKind;
use crate::summary::{FailoverSummary, LoadSummary};

/// The results of one group.
#[derive(Clone, Debug)]
pub struct GroupResults {
    /// The write measurements, each with its number of clients.
    pub writes: Vec<(usize, LoadSummary)>,
    pub reads: Vec<(usize, LoadSummary)>,
    pub memory: MemoryUsage,
    pub failover: FailoverSummary,
}

/// Resident memory of each member in MiB.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct MemoryUsage {
    pub at_start_mb: Vec<f64>,
    /// The memory after all writes and reads. Neither group prunes old versions during a run, so the faster one holds more.
    pub after_load_mb: Vec<f64>,
}

/// The same measurement for our managers and for etcd.
#[derive(Clone, Debug, Serialize)]
pub struct OursAndEtcd<T> {
    pub ours: T,
    pub etcd: T,
}

/// Both groups' results for one number of clients.
#[derive(Clone, Debug, Serialize)]
pub struct ComparisonRow {
    pub clients: usize,
    #[serde(flatten)]
    pub both: OursAndEtcd<LoadSummary>,
}

/// The results of the whole `group` benchmark.
#[derive(Clone, Debug, Serialize)]
pub struct ComparisonReport {
    pub writes: Vec<ComparisonRow>,
    pub reads: Vec<ComparisonRow>,
    pub failover: OursAndEtcd<FailoverSummary>,
    pub memory: OursAndEtcd<MemoryUsage>,
}

impl ComparisonReport {
    /// Pairs the two groups' results. Both must have been measured with the same plan.
    pub fn new(ours: GroupResults, etcd: GroupResults) -> Self {
        let rows = |ours: Vec<(usize, LoadSummary)>, etcd: Vec<(usize, LoadSummary)>| {
            let pairs = ours.into_iter().zip(etcd);
            pairs
                .map(|((clients, ours), (_, etcd))| ComparisonRow {
                    clients,
                    both: OursAndEtcd { ours, etcd },
                })
                .collect()
        };
        Self {
            writes: rows(ours.writes, etcd.writes),
            reads: rows(ours.reads, etcd.reads),
            failover: OursAndEtcd {
                ours: ours.failover,
                etcd: etcd.failover,
            },
            memory: OursAndEtcd {
                ours: ours.memory,
                etcd: etcd.memory,
            },
        }
    }

    /// Formats the report as text tables.
    pub fn text(&self) -> String {
        let mut failover = Table::new();
        failover.set_header(["kill -9 of the leader", "ours", "etcd"]);
        let OursAndEtcd { ours, etcd } = &self.failover;
        failover.add_row(cells("median, s", ours.median_s, etcd.median_s, 3));
        failover.add_row(cells("maximum, s", ours.max_s, etcd.max_s, 3));
        failover.add_row([
            "kills".to_owned(),
            ours.kills.to_string(),
            etcd.kills.to_string(),
        ]);
        let mut memory = Table::new();
        memory.set_header(["memory of each member, MiB", "ours", "etcd"]);
        let OursAndEtcd { ours, etcd } = &self.memory;
        for (label, ours, etcd) in [
            ("at the start", &ours.at_start_mb, &etcd.at_start_mb),
            ("after all load", &ours.after_load_mb, &etcd.after_load_mb),
        ] {
            memory.add_row([label.to_owned(), format_list(ours), format_list(etcd)]);
        }
        format!(
            "{}\n{}\n{failover}\n{memory}",
            table(LoadKind::Write, &self.writes),
            table(LoadKind::Read, &self.reads)
        )
    }
}

fn table(kind: LoadKind, rows: &[ComparisonRow]) -> Table {
    let mut table = Table::new();
    let label = match kind {
        LoadKind::Write => "writers",
        LoadKind::Read => "readers",
    };
    table.set_header([
        label,
        "ours/s",
        "etcd/s",
        "ratio",
        "ours p50, ms",
        "etcd p50, ms",
        "ours p99, ms",
        "etcd p99, ms",
        "errors",
    ]);
    for ComparisonRow { clients, both } in rows {
        let OursAndEtcd { ours, etcd } = both;
        table.add_row([
            clients.to_string(),
            format!("{:.0}", ours.per_s),
            format!("{:.0}", etcd.per_s),
            format!("{:.2}", ours.per_s / etcd.per_s),
            format!("{:.2}", ours.p50_ms),
            format!("{:.2}", etcd.p50_ms),
            format!("{:.2}", ours.p99_ms),
            format!("{:.2}", etcd.p99_ms),
            format!("{} / {}", ours.errors, etcd.errors),
        ]);
    }
    table
}

fn cells(label: &str, ours: f64, etcd: f64, decimals: usize) -> [String; 3] {
    [
        label.to_owned(),
        format!("{ours:.decimals$}"),
        format!("{etcd:.decimals$}"),
    ]
}

fn format_list(values: &[f64]) -> String {
    let formatted: Vec<String> = values.iter().map(|mb| format!("{mb:.0}")).collect();
    formatted.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn group_results(per_s: f64) -> GroupResults {
        let summary = LoadSummary {
            per_s,
            p50_ms: 1.5,
            p99_ms: 2.5,
            errors: 0,
        };
        GroupResults {
            writes: vec![(1, summary), (64, summary)],
            reads: vec![(1, summary)],
            memory: MemoryUsage {
                at_start_mb: vec![10.0, 11.0, 12.0],
                after_load_mb: vec![20.0, 21.0, 22.0],
            },
            failover: FailoverSummary {
                median_s: 0.2,
                max_s: 0.4,
                kills: 5,
            },
        }
    }

    #[test]
    fn the_json_has_rows_by_clients_with_both_groups_and_the_failover() {
        let report = ComparisonReport::new(group_results(100.0), group_results(50.0));
        let value = serde_json::to_value(&report).expect("json");
        let expected = |per_s| json!({"per_s": per_s, "p50_ms": 1.5, "p99_ms": 2.5, "errors": 0});
        assert_eq!(
            value["writes"][1],
            json!({"clients": 64, "ours": expected(100.0), "etcd": expected(50.0)})
        );
        assert_eq!(value["reads"].as_array().map(Vec::len), Some(1));
        assert_eq!(value["failover"]["etcd"]["median_s"], 0.2);
        assert_eq!(value["failover"]["ours"]["max_s"], 0.4);
        assert_eq!(value["memory"]["ours"]["after_load_mb"][2], 22.0);
        assert!(!serde_json::to_string(&report).expect("json").contains('\n'));
    }

    #[test]
    fn the_tables_show_the_ratio_of_both() {
        let text = ComparisonReport::new(group_results(100.0), group_results(50.0)).text();
        assert!(text.contains("2.00"), "{text}");
        assert!(text.contains("20, 21, 22"), "{text}");
    }
}
