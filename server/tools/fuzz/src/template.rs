//! Fuzzes template parsing, and checks that rendering stays within its limits.

use std::time::Duration;

use krakend_template::{
    RenderOptions, SourceFile, TemplateHost, TemplateProgram, TemplateVariable,
};
use serde_json::json;

use crate::FuzzTarget;

pub const TEMPLATE: FuzzTarget = FuzzTarget {
    name: "template",
    check,
    seeds: &[
        br#"{{ define "t" }}{{ marshal . }}{{ end }}{{- range $i, $e := .s.list }}{{ if and $i (gt $e 1.5) }},{{ break }}{{ else }}{{ template "t" $e }}{{ end }}{{ end -}}"#,
        br#"{{ with $x := env "A" | default "b" | upper | b64enc }}{{ printf "%-5s %03d %.2f %q" $x 7 .s.n 'a' }}{{ end }}{{/* c */}}{{ include `p` | nindent 2 }}"#,
        br#"{{ dict "a" (list 1 0x1f nil) | merge .s | toJson | fromJson | keys | sortAlpha | join "," | trunc -3 | repeat 2 }}{{ index .s.list 1 | int | add 1 | mod 7 | until }}"#,
        br#"{{ regexReplaceAll "a(b*)" .s.text "${1}" | substr 1 3 | splitList "" | chunk 2 }}{{ slice .s.text 1 2 }}{{ div 7 2 | mul 3 | toString | quote }}"#,
    ],
};

const MAX_OUTPUT_BYTES: usize = 64 * 1024;

struct StubTemplateHost;

impl TemplateHost for StubTemplateHost {
    fn variable(&mut self, name: &str) -> TemplateVariable {
        match name {
            "A" => TemplateVariable::Secret("hunter2".into()),
            "B" => TemplateVariable::Placeholder("${B}".into()),
            _ => TemplateVariable::Plain(String::new()),
        }
    }

    fn include(&mut self, name: &str) -> Result<Option<String>, String> {
        Ok((name == "p").then(|| "a\nb".into()))
    }
}

fn check(input: &[u8]) {
    let main = SourceFile {
        path: "main.tmpl".into(),
        text: String::from_utf8_lossy(input).into_owned(),
    };
    let Ok(program) = TemplateProgram::parse(&main, &[]) else {
        return;
    };
    program.variable_uses();
    program.compared_values();
    let settings = [(
        "s".into(),
        json!({"list": [1, 2.5, 3], "n": -1e3, "text": "abbü", "map": {"a": null}}),
    )];
    let options = RenderOptions {
        timeout: Duration::from_millis(200),
        max_output_bytes: MAX_OUTPUT_BYTES,
        ..RenderOptions::default()
    };
    if let Ok(rendering) = program.render(&settings.into(), &mut StubTemplateHost, &options) {
        assert!(rendering.text.len() <= MAX_OUTPUT_BYTES);
    }
}
