//! Runs `krakend render-templates`, a command that only the reference KrakenD has.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};

use crate::{PARTIAL_NAME, PARTIAL_TEXT, RenderOutcome, TemplateCase, VARIABLES, settings};

pub struct ReferenceKrakend {
    binary: PathBuf,
}

impl ReferenceKrakend {
    /// Reports a skip if there is no reference KrakenD. In CI, having no KrakenD is a failure.
    pub fn find() -> Option<Self> {
        let binary = krakend_test_tools::find_krakend()?;
        let probe = Command::new(&binary)
            .arg("render-templates")
            .output()
            .unwrap();
        if !probe.status.success() {
            eprintln!(
                "SKIPPED: {} has no `render-templates`; build server/tools/reference-krakend",
                binary.display()
            );
            return None;
        }
        Some(Self { binary })
    }

    pub fn function_names(&self) -> Vec<String> {
        let responses = self.send(&[json!({ "list_functions": true })]);
        serde_json::from_value(responses[0]["functions"].clone()).unwrap()
    }

    pub fn render(&self, cases: &[TemplateCase]) -> Vec<RenderOutcome> {
        let settings = settings();
        let request = |case: &TemplateCase| {
            let files = case.files().into_iter();
            let files: Vec<_> = files
                .map(|file| json!({ "name": file.path, "text": file.text }))
                .collect();
            json!({ "files": files, "settings": settings })
        };
        let responses = self.send(&cases.iter().map(request).collect::<Vec<_>>());
        responses.iter().map(outcome).collect()
    }

    fn send(&self, requests: &[Value]) -> Vec<Value> {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(PARTIAL_NAME), PARTIAL_TEXT).unwrap();
        let input = directory.path().join("requests");
        let lines: Vec<_> = requests.iter().map(Value::to_string).collect();
        fs::write(&input, lines.join("\n")).unwrap();
        let output = Command::new(&self.binary)
            .arg("render-templates")
            .env_clear()
            .envs(VARIABLES)
            .env("FC_PARTIALS", directory.path())
            .stdin(File::open(input).unwrap())
            .output()
            .unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let responses: Vec<Value> = text
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect();
        if let Some(failed_request) = lines.get(responses.len()) {
            panic!(
                "Go stopped at {failed_request}: {:.500}",
                String::from_utf8_lossy(&output.stderr)
            );
        }
        responses
    }
}

fn outcome(response: &Value) -> RenderOutcome {
    let field = |name: &str| response[name].as_str().map(str::to_owned);
    let error = field("parse_error").map(RenderOutcome::ParseError);
    let error = error.or_else(|| field("error").map(RenderOutcome::ExecutionError));
    error.unwrap_or_else(|| RenderOutcome::Text(field("text").unwrap()))
}
