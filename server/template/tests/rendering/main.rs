//! Tests of the public interface that need no KrakenD.

mod errors;
mod inputs;
mod limits;
mod named_inputs;
mod secrets;
mod variable_uses;

use std::collections::BTreeMap;

use krakend_template::{
    Host, Program, RenderOptions, Rendering, SourceFile, TemplateError, Variable,
};

const PASSWORD: &str = "hunter\"2,swordfish";
const PLACEHOLDER: &str = "@later@";

struct TestHost;

impl Host for TestHost {
    fn variable(&mut self, name: &str) -> Variable {
        match name {
            "PLAIN" => Variable::Plain("plain".to_owned()),
            "PASSWORD" => Variable::Secret(PASSWORD.to_owned()),
            "CREDENTIALS" => Variable::Secret(r#"{"login":["admin","s3cret"]}"#.to_owned()),
            "OVERLAPPING" => Variable::Secret("fishhook".to_owned()),
            "EMPTY_SECRET" => Variable::Secret(String::new()),
            "LATER" => Variable::Placeholder(PLACEHOLDER.to_owned()),
            _ => Variable::Plain(String::new()),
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

fn parse(text: &str) -> Result<Program, TemplateError> {
    Program::parse(&file("conf/main.tmpl", text), &[])
}

fn run(program: &Program, options: &RenderOptions) -> Result<Rendering, TemplateError> {
    let service = serde_json::json!({ "port": 8080, "name": "api" });
    let settings = BTreeMap::from([("service".to_owned(), service)]);
    program.render(&settings, &mut TestHost, options)
}

fn render_with(text: &str, options: &RenderOptions) -> Result<Rendering, TemplateError> {
    run(&parse(text)?, options)
}

fn render(text: &str) -> Result<Rendering, TemplateError> {
    render_with(text, &RenderOptions::default())
}
