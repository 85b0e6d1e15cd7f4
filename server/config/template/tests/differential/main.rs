//! Compares this crate with Go's `text/template` and Sprig in the reference KrakenD.
//!
//! Both sides must give the same text, or both fail in the same phase. `TEMPLATE_SEED` replays a
//! run of generated templates, and `TEMPLATE_CASES` sets their number.

mod generator;
mod reference;
mod signatures;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use krakend_template::{
    RenderOptions, SourceFile, TemplateHost, TemplateProgram, TemplateVariable,
};
use krakend_template::{UNSUPPORTED_FUNCTIONS, supported_functions};
use serde_json::{Value, json};

use generator::TemplateGenerator;
use reference::ReferenceKrakend;

const DEFAULT_CASES: u64 = 5_000;
const VARIABLES: [(&str, &str); 3] = [
    ("HOST", "example.test"),
    ("PORT", "8080"),
    ("LIST", "a,\"b\",<c>"),
];
const PARTIAL_NAME: &str = "partial.txt";
const PARTIAL_TEXT: &str = "{{ not rendered }}\n";

fn settings() -> BTreeMap<String, Value> {
    let settings = json!({
        "name": "api <é>", "blank": "", "port": 8080, "big": 1_000_000, "ratio": 0.25, "zero": 0,
        "on": true, "off": false, "null": null,
        "hosts": ["b.test", "a.test", "b.test"], "none": [], "mixed": [1, "two", null, [3], {"a": 4}, false],
        "map": {"a": 1, "b": {"a": "", "c": [1, 2]}, "c": null, "d": "x"}, "empty": {},
    });
    BTreeMap::from([("s".to_owned(), settings)])
}

/// The source texts of one test case: the main file, then the templates. They are named `0.tmpl`, `1.tmpl` and so on.
struct TemplateCase(Vec<String>);

impl TemplateCase {
    fn files(&self) -> Vec<SourceFile> {
        let files = self.0.iter().enumerate().map(|(index, text)| SourceFile {
            path: format!("{index}.tmpl"),
            text: text.clone(),
        });
        files.collect()
    }
}

enum RenderOutcome {
    Text(String),
    ParseError(String),
    ExecutionError(String),
}

impl fmt::Display for RenderOutcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => write!(formatter, "{text:?}"),
            Self::ParseError(message) => write!(formatter, "parse error: {message}"),
            Self::ExecutionError(message) => write!(formatter, "execution error: {message}"),
        }
    }
}

impl RenderOutcome {
    fn agrees_with(&self, go: &Self) -> bool {
        match (self, go) {
            (Self::Text(ours), Self::Text(theirs)) => ours == theirs,
            (Self::ParseError(_), Self::ParseError(_))
            | (Self::ExecutionError(_), Self::ExecutionError(_)) => true,
            // An intended difference: Go's strings may hold any bytes.
            (Self::ExecutionError(message), Self::Text(_)) => message.contains("not valid UTF-8"),
            _ => false,
        }
    }
}

struct StubTemplateHost;

impl TemplateHost for StubTemplateHost {
    fn variable(&mut self, name: &str) -> TemplateVariable {
        let found = VARIABLES.iter().find(|(known, _)| *known == name);
        TemplateVariable::Plain(found.map_or("", |(_, value)| value).to_owned())
    }

    fn include(&mut self, name: &str) -> Result<Option<String>, String> {
        Ok((name == PARTIAL_NAME).then(|| PARTIAL_TEXT.to_owned()))
    }
}

fn render(case: &TemplateCase) -> RenderOutcome {
    let files = case.files();
    let program = match TemplateProgram::parse(&files[0], &files[1..]) {
        Ok(program) => program,
        Err(error) => return RenderOutcome::ParseError(error.to_string()),
    };
    match program.render(
        &settings(),
        &mut StubTemplateHost,
        &RenderOptions::default(),
    ) {
        Ok(rendering) => RenderOutcome::Text(rendering.text),
        Err(error) => RenderOutcome::ExecutionError(error.to_string()),
    }
}

/// Asserts that both sides agree, and returns the cases that rendered without an error.
fn compare<'a>(reference: &ReferenceKrakend, cases: &'a [TemplateCase]) -> Vec<&'a TemplateCase> {
    let mut rendered = Vec::new();
    let mut differences = Vec::new();
    for (case, go) in cases.iter().zip(reference.render(cases)) {
        let ours = render(case);
        if !ours.agrees_with(&go) {
            differences.push(format!("{:?}\n  ours: {ours}\n  Go:   {go}", case.0));
        } else if matches!(ours, RenderOutcome::Text(_)) {
            rendered.push(case);
        }
    }
    println!("{} cases, {} without an error", cases.len(), rendered.len());
    let count = differences.len();
    differences.sort_by_key(String::len);
    differences.truncate(20);
    assert!(
        count == 0,
        "{count} cases differ; the shortest:\n{}",
        differences.join("\n")
    );
    rendered
}

fn number_from_environment(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(
        text.parse()
            .unwrap_or_else(|_| panic!("{name} must be a number")),
    )
}

#[test]
fn generated_templates_render_as_in_go() {
    let Some(reference) = ReferenceKrakend::find() else {
        return;
    };
    let seed = number_from_environment("TEMPLATE_SEED").unwrap_or_else(rand::random);
    println!("TEMPLATE_SEED={seed}");
    let count = number_from_environment("TEMPLATE_CASES").unwrap_or(DEFAULT_CASES);
    let mut generator = TemplateGenerator::new(seed);
    let cases: Vec<_> = (0..count).map(|_| generator.case()).collect();
    let rendered = compare(&reference, &cases);
    // Agreeing on errors alone would prove little.
    assert!(rendered.len() * 2 > cases.len(), "most cases fail");
}

#[test]
fn edge_cases_render_as_in_go() {
    let Some(reference) = ReferenceKrakend::find() else {
        return;
    };
    let lines = include_str!("edge_cases.txt").lines();
    let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('#'));
    let cases = lines.map(|line| {
        let text = line
            .replace('␍', "\r")
            .replace('␊', "\n")
            .replace('⍽', "\u{a0}");
        TemplateCase(text.split('␜').map(str::to_owned).collect())
    });
    compare(&reference, &cases.collect::<Vec<_>>());
}

#[test]
fn every_sprig_function_is_supported_or_refused_by_name() {
    let Some(reference) = ReferenceKrakend::find() else {
        return;
    };
    let builtins =
        "and call eq ge gt html index js le len lt ne not or print printf println urlquery";
    let mut theirs = reference.function_names();
    theirs.extend(builtins.split(' ').map(str::to_owned));
    theirs.sort();
    let mut ours = [&supported_functions()[..], UNSUPPORTED_FUNCTIONS].concat();
    ours.sort();
    assert_eq!(ours, theirs);
}

#[test]
fn the_generator_calls_every_supported_function() {
    let generated: BTreeSet<_> = signatures::all()
        .iter()
        .map(|signature| signature.name)
        .collect();
    assert_eq!(generated, BTreeSet::from_iter(supported_functions()));
}
