//! Tests with the KrakenD configurations of 40 public projects.

use std::path::Path;

use krakend_gateway::{CheckStrictness, check};
use serde_json::Value;

use crate::gateways::{EmbeddedGateway, KrakendProcess};
use crate::run::DifferenceReport;
use crate::{documents, gateways, run};

/// How many of the 40 configurations the engine must accept without errors.
const MIN_ACCEPTED: usize = 32;

fn skeletons() -> Vec<(String, Value)> {
    let folder = Path::new("tests/documents/skeletons");
    let files = std::fs::read_dir(folder).unwrap();
    let mut skeletons: Vec<_> = files
        .map(|file| {
            let path = file.unwrap().path();
            let name = path.file_stem().unwrap().to_string_lossy().into_owned();
            let text = std::fs::read(&path).unwrap();
            (
                format!("skeletons/{name}"),
                serde_json::from_slice(&text).unwrap(),
            )
        })
        .collect();
    skeletons.sort_by(|a, b| a.0.cmp(&b.0));
    skeletons
}

#[tokio::test(flavor = "multi_thread")]
async fn both_respond_alike_with_real_world_configurations() {
    let Some(binary) = gateways::find_krakend() else {
        return;
    };
    let only_name = std::env::var("DIFFERENTIAL_SEED").ok();
    let mut report = DifferenceReport::default();
    for (name, document) in skeletons() {
        if only_name
            .as_ref()
            .is_some_and(|only_name| *only_name != name)
        {
            continue;
        }
        let document = documents::without_exporters(documents::with_mock_backend(&document));
        run::compare(&binary, &name, &document, 1, 25, &mut report).await;
    }
    report.assert_no_differences();
}

/// Uses the configurations as their authors published them, with unsubstituted variables.
#[tokio::test(flavor = "multi_thread")]
async fn the_engine_rejects_configurations_that_krakend_cannot_start_with() {
    let Some(binary) = gateways::find_krakend() else {
        return;
    };
    let unreachable_backend = "127.0.0.1:9".parse().unwrap();
    let (mut served, mut failures) = (0, Vec::new());
    for (name, document) in skeletons() {
        let document = documents::without_exporters(documents::for_reference(document));
        let text = document.to_string();
        let ours = EmbeddedGateway::start(&text, unreachable_backend);
        let theirs = KrakendProcess::start(&binary, &text, unreachable_backend).await;
        match (ours, theirs) {
            (Ok(_), Ok(_)) => served += 1,
            (Ok(_), Err(error)) => failures.push(format!("{name}: {error}")),
            (Err(_), _) => {}
        }
    }
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
    println!("{served} of 40 are served by both as they are");
}

#[test]
fn most_real_world_configurations_are_accepted_in_full() {
    let mut accepted = 0;
    for (name, document) in skeletons() {
        // Check the configuration as it would be deployed, with its host variables substituted.
        let text = documents::with_mock_backend(&document).to_string();
        let report = check(text.as_bytes(), CheckStrictness::Strict);
        let errors: Vec<_> = report
            .summary
            .iter()
            .map(ToString::to_string)
            .filter(|line| line.contains(": error: "))
            .collect();
        if errors.is_empty() {
            accepted += 1;
        } else {
            println!("{name} is refused:\n  {}", errors.join("\n  "))
        }
    }
    assert!(accepted >= MIN_ACCEPTED, "{accepted} of 40");
    println!("{accepted} of 40 are taken");
}
