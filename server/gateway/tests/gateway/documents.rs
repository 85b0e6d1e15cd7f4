//! Configurations that people brought, and what a fleet of KrakenDs and one of embedded gateways answer.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use krakend_gateway::{Report, Strictness, check, parse};

use crate::peer::krakend;
use crate::support::{Backend, Gateway};

/// What is said of a document.
enum Answer {
    /// Nothing.
    Taken,
    /// Taken, with these words.
    Warned(&'static str),
    /// Refused, with these words.
    Refused(&'static str),
}
use Answer::{Refused, Taken, Warned};

const COMMENTS: Answer = Refused("comments are not JSON");
const EDITION: &str = "of the Enterprise edition";
const PORT: Answer = Refused("an unsubstituted variable: `$PORT`");

/// A file, the answer of a fleet of KrakenDs, and that of a fleet of embedded gateways.
const CASES: [(&str, Answer, Answer); 26] = [
    ("client-address.json", Taken, Taken),
    ("comment-hash.json", COMMENTS, COMMENTS),
    ("comment-slashes.json", COMMENTS, COMMENTS),
    ("dns-discovery.json", Taken, Taken),
    (
        "enterprise-api-keys.json",
        Warned(EDITION),
        Refused(EDITION),
    ),
    ("enterprise-grpc.json", Warned(EDITION), Refused(EDITION)),
    ("exporter-1.json", Taken, Taken),
    ("exporter-2.json", Taken, Taken),
    ("host-as-text.json", Taken, Taken),
    (
        "long-name-token-check.json",
        Warned("every request with 401"),
        Warned("every request with 401"),
    ),
    (
        "near-miss-cors.json",
        Warned("so nothing is checked; did you mean \"security/cors\"?"),
        Warned("did you mean \"security/cors\"?"),
    ),
    (
        "near-miss-token-check.json",
        Warned("so nothing is checked; did you mean \"auth/validator\"?"),
        Warned("did you mean \"auth/validator\"?"),
    ),
    (
        "no-op-misspelt.json",
        Warned("did you mean \"no-op\"?"),
        Warned("did you mean \"no-op\"?"),
    ),
    (
        "not-json.yml",
        Refused("this is YAML"),
        Refused("this is YAML"),
    ),
    (
        "old-name-allow.json",
        Warned("was renamed to \"allow\" in version 3"),
        Warned("was renamed to \"allow\" in version 3"),
    ),
    (
        "old-name-headers.json",
        Warned("was renamed to \"input_headers\" in version 3"),
        Warned("was renamed to \"input_headers\" in version 3"),
    ),
    (
        "old-name-query.json",
        Warned("was renamed to \"input_query_strings\" in version 3"),
        Warned("was renamed to \"input_query_strings\" in version 3"),
    ),
    (
        "options-endpoint.json",
        Warned("skips this endpoint"),
        Warned("skips this endpoint"),
    ),
    ("parameter-in-file-name.json", Taken, Taken),
    ("plugin-unused.json", Taken, Warned("has no effect")),
    ("port-as-text.json", Taken, Taken),
    ("tls.json", Taken, Taken),
    (
        "unrendered-env.json",
        Warned("FC_ENABLE=1"),
        Warned("FC_ENABLE=1"),
    ),
    (
        "variable-host.json",
        Warned("an unsubstituted variable: `$B_HOST`"),
        Warned("an unsubstituted variable: `$B_HOST`"),
    ),
    ("variable-port.json", PORT, PORT),
    ("version-as-text.json", Taken, Taken),
];

fn documents(kind: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/documents")
        .join(kind)
}

fn files(kind: &str) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(documents(kind)).expect("the documents");
    let mut files: Vec<_> = entries.map(|entry| entry.expect("a file").path()).collect();
    files.sort();
    files
}

fn judge(file: &Path, strictness: Strictness) -> Report {
    check(&std::fs::read(file).expect("a document"), strictness)
}

#[test]
fn every_input_that_went_wrong_gets_its_right_answer() {
    assert_eq!(files("cases").len(), CASES.len());
    for (name, krakends, embedded) in CASES {
        for (strictness, answer) in [
            (Strictness::Lenient, krakends),
            (Strictness::Strict, embedded),
        ] {
            let report = judge(&documents("cases").join(name), strictness);
            let (refused, words) = match answer {
                Taken => (false, ""),
                Warned(words) => (false, words),
                Refused(words) => (true, words),
            };
            let said = report.to_string();
            let told = format!("{name}, {strictness:?}: {said}");
            assert_eq!(report.has_errors(), refused, "{told}");
            assert_eq!(said.is_empty(), words.is_empty(), "{told}");
            assert!(said.contains(words), "{told}");
        }
    }
}

/// Runs through both what people really use, and what went wrong.
#[test]
fn a_fleet_of_krakends_takes_what_krakend_takes_and_refuses_what_it_refuses() {
    let Some(program) = krakend() else { return };
    let directory = tempfile::tempdir().expect("a directory");
    // Nodes write it under this name; by another one KrakenD would take YAML.
    let copy = directory.path().join("krakend.json");
    let mut differences = Vec::new();
    for file in files("skeletons").into_iter().chain(files("cases")) {
        std::fs::copy(&file, &copy).expect("a copy");
        let run = Command::new(&program)
            .args(["check", "-c"])
            .arg(&copy)
            .env("USAGE_DISABLE", "1")
            .output()
            .expect("KrakenD runs");
        let ours = judge(&file, Strictness::Lenient);
        if run.status.success() == ours.has_errors() {
            let theirs = String::from_utf8_lossy(&run.stderr).into_owned();
            differences.push(format!(
                "{}\nours: {ours}\ntheirs: {theirs}",
                file.display()
            ));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test]
async fn the_engine_serves_a_document_as_krakends_parser_reads_it() {
    let backend = Backend::start().await;
    let document = format!(
        r#"{{"version": "3", "host": "http://{}", "disable_rest": "true", "endpoints": {{"endpoint": "/file.{{ext}}",
            "input_query_strings": "*", "backend": {{"url_pattern": "/data/{{ext}}"}}}}}}"#,
        backend.address
    );
    let gateway = Gateway::unconfigured();
    let (config, _) = parse(document.as_bytes(), Strictness::Strict).expect("a good document");
    gateway.engine.apply(Arc::new(config)).expect("it serves");
    assert_eq!(gateway.get("/file.pdf?page=2").await.status, 200);
    assert_eq!(backend.last().uri, "/data/pdf?page=2");
}

#[tokio::test]
async fn a_host_that_leads_nowhere_costs_its_own_endpoint_alone() {
    let backend = Backend::start().await;
    let endpoint = |path: &str, host: &str| {
        format!(r#"{{"endpoint": "{path}", "backend": [{{"url_pattern": "/data", {host}}}]}}"#)
    };
    let good = format!(r#""host": ["http://{}"]"#, backend.address);
    let endpoints = [
        endpoint("/good", &good),
        endpoint("/none", r#""host": []"#),
        endpoint("/port", r#""host": ["$127.0.0.1:99999"]"#),
        endpoint(
            "/variable",
            r#""host": ["$B_HOST"], "disable_host_sanitize": true"#,
        ),
        endpoint(
            "/other",
            r#""host": ["amqp://127.0.0.1"], "disable_host_sanitize": true"#,
        ),
    ];
    let document = format!(
        r#"{{"version": 3, "endpoints": [{}]}}"#,
        endpoints.join(", ")
    );
    let gateway = Gateway::unconfigured();
    let (config, _) = parse(document.as_bytes(), Strictness::Strict).expect("KrakenD starts");
    gateway.engine.apply(Arc::new(config)).expect("it serves");
    assert_eq!(gateway.get("/good").await.status, 200);
    for path in ["/none", "/port", "/variable", "/other"] {
        assert_eq!(gateway.get(path).await.status, 500, "{path}");
    }
}
