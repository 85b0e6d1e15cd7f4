//! Tests of the public interface that need no KrakenD.

mod errors;
mod inputs;
mod limits;
mod named_inputs;
mod secrets;
mod variable_uses;

use std::collections::BTreeMap;

use krakend_template::{
    RenderOptions, RenderOutput, SourceFile, TemplateError, TemplateHost, TemplateProgram,
    TemplateVariable,
};

const PASSWORD: &str = "hunter\"2,swordfish";
const PLACEHOLDER: &str = "@later@";

struct StubTemplateHost;

impl TemplateHost for StubTemplateHost {
    fn variable(&mut self, name: &str) -> TemplateVariable {
        match name {
            "PLAIN" => TemplateVariable::Plain("plain".to_owned()),
            "PASSWORD" => TemplateVariable::Secret(PASSWORD.to_owned()),
            "CREDENTIALS" => TemplateVariable::Secret(r#"{"login":["admin","s3cret"]}"#.to_owned()),
            "OVERLAPPING" => TemplateVariable::Secret("fishhook".to_owned()),
            "EMPTY_SECRET" => TemplateVariable::Secret(String::new()),
            "LATER" => TemplateVariable::Placeholder(PLACEHOLDER.to_owned()),
            _ => TemplateVariable::Plain(String::new()),
        }
    }

    fn include(&mut self, name: &str) -> Result<Option<String>, String> {
        if name.starts_with("..") {
            return Err(format!("{name:?} is outside the directory"));
        }
        Ok((name == "partial").then(|| "{{ raw }}".to_owned()))
    }
}

fn file(path: &str, text: &str) -> SourceFile {
    SourceFile {
        path: path.to_owned(),
        text: text.to_owned(),
    }
}

fn parse(text: &str) -> Result<TemplateProgram, TemplateError> {
    TemplateProgram::parse(&file("conf/main.tmpl", text), &[])
}

fn run(program: &TemplateProgram, options: &RenderOptions) -> Result<RenderOutput, TemplateError> {
    let service = serde_json::json!({ "port": 8080, "name": "api" });
    let settings = BTreeMap::from([("service".to_owned(), service)]);
    program.render(&settings, &mut StubTemplateHost, options)
}

fn render_with(text: &str, options: &RenderOptions) -> Result<RenderOutput, TemplateError> {
    run(&parse(text)?, options)
}

fn render(text: &str) -> Result<RenderOutput, TemplateError> {
    render_with(text, &RenderOptions::default())
}
