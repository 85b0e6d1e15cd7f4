//! Tests the configuration check on real-world documents, both for a fleet of KrakenDs and for a fleet of embedded gateways.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use krakend_gateway::{CheckStrictness, ConfigReport, check, parse};

use crate::reference::find_krakend;
use crate::support::{MockBackend, TestGateway};

/// The expected result of checking a document.
enum ExpectedCheckResult {
    /// Accepted without any findings.
    Accepted,
    /// Accepted, with a warning that contains this text.
    Warned(&'static str),
    /// Rejected, with an error that contains this text.
    Rejected(&'static str),
}
use ExpectedCheckResult::{Accepted, Rejected, Warned};

const COMMENTS: ExpectedCheckResult = Rejected("comments are not JSON");
const EDITION: &str = "of the Enterprise edition";
const PORT: ExpectedCheckResult = Rejected("an unsubstituted variable: `$PORT`");

/// Each case is a file name, the expected result for a fleet of KrakenDs, and the expected result for a fleet of embedded
/// gateways.
const CASES: [(&str, ExpectedCheckResult, ExpectedCheckResult); 26] = [
    ("client-address.json", Accepted, Accepted),
    ("comment-hash.json", COMMENTS, COMMENTS),
    ("comment-slashes.json", COMMENTS, COMMENTS),
    ("dns-discovery.json", Accepted, Accepted),
    ("enterprise-api-keys.json", Warned(EDITION), Accepted),
    ("enterprise-grpc.json", Warned(EDITION), Rejected(EDITION)),
    ("exporter-1.json", Accepted, Accepted),
    ("exporter-2.json", Accepted, Accepted),
    ("host-as-text.json", Accepted, Accepted),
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
        Rejected("this is YAML"),
        Rejected("this is YAML"),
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
    ("parameter-in-file-name.json", Accepted, Accepted),
    ("plugin-unused.json", Accepted, Warned("has no effect")),
    ("port-as-text.json", Accepted, Accepted),
    ("tls.json", Accepted, Accepted),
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
    ("version-as-text.json", Accepted, Accepted),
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

fn check_file(file: &Path, strictness: CheckStrictness) -> ConfigReport {
    check(&std::fs::read(file).expect("a document"), strictness)
}

#[test]
fn every_problematic_document_gets_its_expected_findings() {
    assert_eq!(files("cases").len(), CASES.len());
    for (name, krakends, embedded) in CASES {
        for (strictness, expected) in [
            (CheckStrictness::Lenient, krakends),
            (CheckStrictness::Strict, embedded),
        ] {
            let report = check_file(&documents("cases").join(name), strictness);
            let (is_rejected, message) = match expected {
                Accepted => (false, ""),
                Warned(message) => (false, message),
                Rejected(message) => (true, message),
            };
            let output = report.to_string();
            let context = format!("{name}, {strictness:?}: {output}");
            assert_eq!(report.has_errors(), is_rejected, "{context}");
            assert_eq!(output.is_empty(), message.is_empty(), "{context}");
            assert!(output.contains(message), "{context}");
        }
    }
}

/// Runs the real-world configurations and the problematic documents through both our check and `krakend check`.
#[test]
fn the_lenient_check_accepts_the_same_documents_as_krakend() {
    let Some(binary) = find_krakend() else { return };
    let directory = tempfile::tempdir().expect("a directory");
    // Nodes write the configuration under this file name. With another extension, KrakenD would accept YAML.
    let copy = directory.path().join("krakend.json");
    let mut differences = Vec::new();
    for file in files("skeletons").into_iter().chain(files("cases")) {
        std::fs::copy(&file, &copy).expect("a copy");
        let run = Command::new(&binary)
            .args(["check", "-c"])
            .arg(&copy)
            .env("USAGE_DISABLE", "1")
            .output()
            .expect("KrakenD runs");
        let ours = check_file(&file, CheckStrictness::Lenient);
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
    let backend = MockBackend::start().await;
    let document = format!(
        r#"{{"version": "3", "host": "http://{}", "disable_rest": "true", "endpoints": {{"endpoint": "/file.{{ext}}",
            "input_query_strings": "*", "backend": {{"url_pattern": "/data/{{ext}}"}}}}}}"#,
        backend.address
    );
    let gateway = TestGateway::unconfigured();
    let (config, _) = parse(document.as_bytes(), CheckStrictness::Strict).expect("a good document");
    gateway.engine.apply(Arc::new(config)).expect("it serves");
    assert_eq!(gateway.get("/file.pdf?page=2").await.status, 200);
    assert_eq!(backend.last_request().uri, "/data/pdf?page=2");
}

#[tokio::test]
async fn an_invalid_host_breaks_only_its_own_endpoint() {
    let backend = MockBackend::start().await;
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
    let gateway = TestGateway::unconfigured();
    let (config, _) = parse(document.as_bytes(), CheckStrictness::Strict).expect("KrakenD starts");
    gateway.engine.apply(Arc::new(config)).expect("it serves");
    assert_eq!(gateway.get("/good").await.status, 200);
    for path in ["/none", "/port", "/variable", "/other"] {
        assert_eq!(gateway.get(path).await.status, 500, "{path}");
    }
}
