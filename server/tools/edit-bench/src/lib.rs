//! Measures which edits of a configuration are stopped. The README describes the method.

mod clients;
mod publisher;
mod recording;
mod report;
mod services;
mod simulation;
mod suite;

use anyhow::{Context, Result};
use bytes::Bytes;
use krakend_domain::GatewayKind;
use krakend_node::runtime::EngineSelection;
use serde_json::{Value, json};

use recording::Recorder;
pub use report::EditBenchReport;
use report::JudgedEdit;
use services::Services;
use simulation::{EditOutcome, EditSimulation, Ending, RecordedVersion};
pub use suite::{HELD_OUT, Suite, TUNING};

pub async fn measure(suite: &Suite, engine: EngineSelection, seed: u64) -> Result<EditBenchReport> {
    let gateway = match engine {
        EngineSelection::Embedded => GatewayKind::Embedded,
        _ => GatewayKind::Krakend,
    };
    let recorder = Recorder::start(engine).await?;
    let report = judge_edits(suite, &recorder, gateway, seed).await;
    recorder.stop().await;
    report
}

async fn judge_edits(
    suite: &Suite,
    recorder: &Recorder,
    gateway: GatewayKind,
    seed: u64,
) -> Result<EditBenchReport> {
    let mut services = Services::start(suite).await?;
    let mut record = async |mut document: Value| -> Result<Option<RecordedVersion>> {
        services.localize(&mut document)?;
        document["extra_config"]["router"]["disable_access_log"] = json!(true);
        document["extra_config"]["telemetry/logging"] =
            json!({"level": "CRITICAL", "stdout": true});
        let document = Bytes::from(document.to_string());
        let recording = recorder.record(&document, &suite.clients).await?;
        Ok(recording.map(|recording| RecordedVersion {
            document,
            recording,
        }))
    };
    let old = record(suite.document.clone()).await?;
    let old = old.context("the gateway refuses the suite's document")?;
    let rates = Vec::from_iter(suite.clients.iter().map(|client| client.per_minute));
    let mut report = EditBenchReport {
        gateway: match gateway {
            GatewayKind::Embedded => "embedded",
            GatewayKind::Krakend => "KrakenD",
        },
        ..EditBenchReport::default()
    };
    for (edit, seed) in suite.edits.iter().zip(seed..) {
        let outcome = match record(edit.apply_to(&suite.document)?).await? {
            Some(new) => {
                EditSimulation::new(gateway, seed, &rates, [&old, &new])
                    .run()
                    .await?
            }
            None => EditOutcome {
                ending: Ending::Refused,
                reason: "the gateway refuses it".into(),
                warnings: Vec::new(),
            },
        };
        report.add(JudgedEdit {
            name: edit.name.clone(),
            kind: edit.kind.clone(),
            is_bad: edit.is_bad,
            outcome,
        });
    }
    Ok(report)
}
