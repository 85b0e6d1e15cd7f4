//! The configuration check must report exactly those route conflicts on which KrakenD's router panics.

use std::process::{Command, Stdio};

use krakend_gateway::{CheckStrictness, check};
use serde_json::json;

use crate::gateways;

/// The endpoints of a document with `auto_options`. The method is GET unless there is one before the path.
const CASES: [&[&str]; 16] = [
    &["/a", "/a"],
    &["", "/"],
    &["/a/", "/a"],
    &["OPTIONS /a", "OPTIONS /a", "OPTIONS /b/*"],
    &["/a/{x}", "/a/b", "POST /a/{x}"],
    &["/a/{x}", "/a/{y}/b"],
    &["/a/{x}", "POST /a/{y}"],
    &["/a/{x}", "POST /a/{y}/b"],
    &["/a/{x}.json", "/a/{x}"],
    &["/a/b:c", "/a/b:d/e"],
    &["/a/x{b}", "/a/x{c}"],
    &["/a//b", "/a/b"],
    &["/b", "/a/../b"],
    &["/a*"],
    &["/a/:"],
    &["/a/{b}:c"],
];

#[test]
fn route_conflicts_are_those_of_krakends_router() {
    let Some(binary) = gateways::find_krakend() else {
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    // Run all `krakend check` processes concurrently, because each passing check takes a second.
    let checks = CASES.iter().enumerate().map(|(index, case)| {
        let endpoints = case.iter().map(|endpoint| {
            let (method, path) = endpoint.split_once(' ').unwrap_or(("GET", endpoint));
            json!({"endpoint": path, "method": method, "backend": [{"host": ["http://backend.test"]}]})
        });
        let document = json!({"version": 3, "listen_ip": "127.0.0.1", "port": crate::port::free(),
            "extra_config": {"router": {"auto_options": true}}, "endpoints": endpoints.collect::<Vec<_>>()});
        let file = directory.path().join(format!("{index}.json"));
        std::fs::write(&file, document.to_string()).unwrap();
        let mut command = Command::new(&binary);
        command.args(["check", "-t", "-c"]).arg(file).env("USAGE_DISABLE", "1");
        let output = command.stdout(Stdio::null()).stderr(Stdio::null());
        (case, document, output.spawn().unwrap())
    });
    for (case, document, mut process) in checks.collect::<Vec<_>>() {
        let report = check(document.to_string().as_bytes(), CheckStrictness::Strict);
        let mut codes = report.findings.iter().map(|finding| finding.code);
        let conflicts =
            codes.any(|code| matches!(code, "duplicate-endpoint" | "parameter-name-conflict"));
        let is_accepted = process.wait().unwrap().success();
        assert_eq!(
            conflicts || report.has_errors(),
            !is_accepted,
            "{case:?}: {report}"
        );
    }
}
