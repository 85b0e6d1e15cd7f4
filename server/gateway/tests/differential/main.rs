//! Differential tests: the engine and a real KrakenD get the same configurations and requests, and must send the same responses
//! and the same backend requests.
//!
//! - `DIFFERENTIAL_SEED=7` runs only the configuration of that seed, and `DIFFERENTIAL_SEED=skeletons/08` only that file.
//! - `DIFFERENTIAL_S=3600` keeps trying new seeds for an hour.

mod backend;
mod cases;
#[path = "../collector/mod.rs"]
#[allow(dead_code, reason = "each test reads a part of what a collector gets")]
mod collector;
mod compare;
mod connections;
mod documents;
mod gateways;
mod graphql;
mod integration;
mod intended_differences;
mod markup;
mod mistakes;
mod options;
#[path = "../port/mod.rs"]
mod port;
mod requests;
mod responses;
mod route_conflicts;
mod run;
mod scripted;
mod skeletons;
mod tokens;
mod traces;
mod wire;

use std::path::Path;
use std::time::{Duration, Instant};

use run::DifferenceReport;

/// The number of configurations that a normal test run generates.
const DEFAULT_SEED_COUNT: u64 = 12;

#[tokio::test(flavor = "multi_thread")]
async fn both_respond_alike_with_generated_configurations_of_version_3() {
    if let Some(binary) = gateways::find_krakend() {
        compare_generated(&binary, 3).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn both_respond_alike_with_generated_configurations_of_version_4() {
    if let Some(binary) = gateways::find_krakend_3() {
        compare_generated(&binary, 4).await;
    }
}

async fn compare_generated(binary: &Path, version: u8) {
    let env_number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let duration = env_number("DIFFERENTIAL_S").map(Duration::from_secs);
    let only_seed = env_number("DIFFERENTIAL_SEED");
    let first = only_seed.unwrap_or_else(|| {
        if duration.is_some() {
            rand::random_range(1000..u64::MAX / 2)
        } else {
            1
        }
    });
    let (started, mut report) = (Instant::now(), DifferenceReport::default());
    for seed in first.. {
        let is_done = match duration {
            _ if only_seed.is_some() => seed > first,
            Some(duration) => started.elapsed() > duration,
            None => seed >= first + DEFAULT_SEED_COUNT,
        };
        if is_done {
            break;
        }
        let document = documents::generate(seed, version);
        run::compare(
            binary,
            &format!("DIFFERENTIAL_SEED={seed}"),
            &document,
            seed,
            60,
            &mut report,
        )
        .await;
    }
    report.assert_no_differences();
}
