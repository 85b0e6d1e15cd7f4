//! The configurations of 40 public projects.

use std::path::Path;

use krakend_gateway::{Strictness, check};
use serde_json::Value;

use crate::run::Findings;
use crate::sides::{Ours, Theirs};
use crate::{documents, run, sides};

/// How many of them the engine takes whole.
const TAKEN: usize = 32;

fn all() -> Vec<(String, Value)> {
    let folder = Path::new("tests/documents/skeletons");
    let files = std::fs::read_dir(folder).unwrap();
    let mut all: Vec<_> = files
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
    all.sort_by(|a, b| a.0.cmp(&b.0));
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn both_answer_what_people_brought_alike() {
    let Some(program) = sides::krakend() else {
        return;
    };
    let one = std::env::var("DIFFERENTIAL_SEED").ok();
    let mut findings = Findings::default();
    for (name, document) in all() {
        if one.as_ref().is_some_and(|one| *one != name) {
            continue;
        }
        let document = documents::without_exporters(documents::located(&document));
        run::compare(&program, &name, &document, 1, 25, &mut findings).await;
    }
    findings.judge();
}

/// As their authors have them, with variables that nobody has filled in.
#[tokio::test(flavor = "multi_thread")]
async fn what_krakend_does_not_start_with_is_refused_here_as_well() {
    let Some(program) = sides::krakend() else {
        return;
    };
    let nowhere = "127.0.0.1:9".parse().unwrap();
    let (mut served, mut wrong) = (0, Vec::new());
    for (name, document) in all() {
        let document = documents::without_exporters(documents::for_reference(document));
        let text = document.to_string();
        let ours = Ours::start(&text, nowhere);
        let theirs = Theirs::start(&program, &text, nowhere).await;
        match (ours, theirs) {
            (Ok(_), Ok(_)) => served += 1,
            (Ok(_), Err(why)) => wrong.push(format!("{name}: {why}")),
            (Err(_), _) => {}
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
    println!("{served} of 40 are served by both as they are");
}

#[test]
fn most_of_what_people_brought_is_taken_whole() {
    let mut taken = 0;
    for (name, document) in all() {
        // As it runs: with its variables filled in.
        let text = documents::located(&document).to_string();
        let report = check(text.as_bytes(), Strictness::Strict);
        let errors: Vec<_> = report
            .summary
            .iter()
            .map(ToString::to_string)
            .filter(|line| line.contains(": error: "))
            .collect();
        match errors.is_empty() {
            true => taken += 1,
            false => println!("{name} is refused:\n  {}", errors.join("\n  ")),
        }
    }
    assert!(taken >= TAKEN, "{taken} of 40");
    println!("{taken} of 40 are taken");
}
