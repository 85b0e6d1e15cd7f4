//! The `krakend-node compare` command, which reports where the embedded gateway's responses differ from KrakenD's.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use krakend_log::print_stderr;
use serde_json::Value;
use tokio::io::AsyncBufReadExt;
use tokio::signal::ctrl_c;

use super::{fail, print_output, report_invalid_settings};
use crate::control;
use crate::runtime::ComparisonResult;
use crate::settings::{NodeSettings, PartialSettings};
use krakend_settings::variables;

#[derive(clap::Args)]
pub struct CompareArgs {
    /// Percentage of GET requests to compare
    #[arg(long, value_name = "PERCENT", default_value_t = 10, value_parser = clap::value_parser!(u8).range(1..=100))]
    share: u8,
    /// Seconds to run for [default: until Ctrl-C]
    #[arg(long, value_name = "SECONDS")]
    for_s: Option<u64>,
    /// The node's settings file [default: /etc/krakend/service.yml]
    #[arg(long, value_name = "FILE", env = "KRAKEND_NODE_SETTINGS")]
    settings: Option<PathBuf>,
    /// The node's data directory, overriding the settings file
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

/// The comparison results of one endpoint.
#[derive(Default)]
struct EndpointComparison {
    compared: u64,
    /// The number of responses that showed each difference.
    differences: BTreeMap<String, u64>,
}

pub async fn run(arguments: CompareArgs) -> ExitCode {
    let flags = PartialSettings {
        data_dir: arguments.data_dir,
        ..PartialSettings::default()
    };
    let settings = match NodeSettings::load(flags, variables(), arguments.settings.as_deref()) {
        Ok(settings) => settings,
        Err(error) => return report_invalid_settings(&error.to_string()),
    };
    let lines = match control::request_compare(&settings.data_dir, arguments.share).await {
        Ok(lines) => lines,
        Err(error) => return fail(&error.into()),
    };
    let deadline = async {
        match arguments.for_s {
            Some(seconds) => tokio::time::sleep(Duration::from_secs(seconds)).await,
            None => std::future::pending().await,
        }
    };
    print_stderr!(
        "{} % of this node's GET requests go to the embedded gateway, too; clients get KrakenD's answers. Press Ctrl-C to stop.",
        arguments.share
    );
    let mut lines = lines.lines();
    let mut rows: BTreeMap<String, EndpointComparison> = BTreeMap::new();
    tokio::pin!(deadline);
    loop {
        let line = tokio::select! {
            line = lines.next_line() => line.ok().flatten(),
            () = &mut deadline => break,
            _ = ctrl_c() => break,
        };
        let Some(line) = line else {
            print_stderr!(
                "the node stopped the comparison: its configuration changed, or it is shutting down"
            );
            break;
        };
        if let Ok(compared) = serde_json::from_str::<ComparisonResult>(&line) {
            record_result(&mut rows, compared);
        } else {
            let problem = serde_json::from_str::<Value>(&line).unwrap_or_default();
            let problem = problem["problem"].as_str().unwrap_or(&line).to_owned();
            return fail(&anyhow::anyhow!("there is nothing to compare: {problem}"));
        }
    }
    print_output(format_summary(&rows))
}

/// Adds a result to its endpoint's row, and prints a difference the first time it occurs.
fn record_result(rows: &mut BTreeMap<String, EndpointComparison>, compared: ComparisonResult) {
    let endpoint = compared.endpoint.clone();
    let row = rows.entry(compared.endpoint).or_default();
    row.compared += 1;
    if let Some(difference) = compared.difference {
        let count = row
            .differences
            .entry(difference)
            .or_insert_with_key(|difference| {
                print_stderr!("{endpoint}: {difference}");
                0
            });
        *count += 1;
    }
}

fn format_summary(rows: &BTreeMap<String, EndpointComparison>) -> String {
    if rows.is_empty() {
        return "there were no GET requests to compare".into();
    }
    let mut text = String::new();
    for (endpoint, row) in rows {
        let different: u64 = row.differences.values().sum();
        let verdict = match different {
            0 => "all equal".to_owned(),
            _ => format!("{different} different"),
        };
        text.push_str(&format!(
            "{endpoint}: {} compared, {verdict}\n",
            row.compared
        ));
        for (difference, count) in &row.differences {
            let times = match count {
                1 => "once".to_owned(),
                _ => format!("{count} times"),
            };
            text.push_str(&format!("  {times}: {difference}\n"));
        }
    }
    text.trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_are_listed_by_endpoint_with_their_number() {
        let mut rows = BTreeMap::new();
        for difference in [None, Some("a"), Some("a"), Some("b")] {
            let compared = ComparisonResult {
                endpoint: "GET /x".into(),
                difference: difference.map(str::to_owned),
            };
            record_result(&mut rows, compared);
        }
        let expected = "GET /x: 4 compared, 3 different\n  2 times: a\n  once: b";
        assert_eq!(format_summary(&rows), expected);
    }
}
