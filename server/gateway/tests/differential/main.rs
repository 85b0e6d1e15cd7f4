//! The same configurations and requests for the engine and for a real KrakenD: both must answer alike, and ask their backends
//! alike.
//!
//! - `DIFFERENTIAL_SEED=7` runs the configuration of that seed alone, `DIFFERENTIAL_SEED=skeletons/08` that file.
//! - `DIFFERENTIAL_S=3600` goes on with new seeds for an hour.

mod backend;
mod cases;
#[path = "../collector/mod.rs"]
#[allow(dead_code, reason = "each test reads a part of what a collector gets")]
mod collector;
mod compare;
mod connections;
mod content;
mod documents;
mod graphql;
mod integration;
mod markup;
mod meant;
mod mistakes;
mod options;
#[path = "../port/mod.rs"]
mod port;
mod requests;
mod route_conflicts;
mod run;
mod scripted;
mod sides;
mod skeletons;
mod tokens;
mod traces;
mod wire;

use std::time::{Duration, Instant};

use run::Findings;

/// Configurations in a run of the normal tests.
const SEEDS: u64 = 12;

#[tokio::test(flavor = "multi_thread")]
async fn both_answer_made_configurations_alike() {
    let Some(program) = sides::krakend() else {
        return;
    };
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let time = number("DIFFERENTIAL_S").map(Duration::from_secs);
    let one = number("DIFFERENTIAL_SEED");
    let first = one.unwrap_or_else(|| {
        if time.is_some() {
            rand::random_range(1000..u64::MAX / 2)
        } else {
            1
        }
    });
    let (started, mut findings) = (Instant::now(), Findings::default());
    for seed in first.. {
        let is_over = match time {
            _ if one.is_some() => seed > first,
            Some(time) => started.elapsed() > time,
            None => seed >= first + SEEDS,
        };
        if is_over {
            break;
        }
        let document = documents::made(seed);
        run::compare(
            &program,
            &format!("DIFFERENTIAL_SEED={seed}"),
            &document,
            seed,
            60,
            &mut findings,
        )
        .await;
    }
    findings.judge();
}
