//! The static analysis of `env` calls.

use krakend_template::{TemplateProgram, VariableUse};

use crate::{file, parse};

fn use_of_x(text: &str) -> VariableUse {
    let uses = parse(text).unwrap().variable_uses();
    assert!(!uses.has_computed_names, "{text}");
    uses.named["X"].clone()
}

#[test]
fn a_variable_in_a_whole_printing_action_is_printed() {
    for (text, default) in [
        (r#"{{ env "X" }}"#, None),
        (
            r#"{{ ((env "X")) }}{{ "X" | env | quote }}{{ (env "X") | toJson }}"#,
            None,
        ),
        (
            r#"{{ if .a }}{{ else }}{{ range .b }}{{ env "X" }}{{ end }}{{ end }}"#,
            None,
        ),
        (
            r#"{{ env "X" | default "a" }}{{ default "a" (env "X") | quote }}"#,
            Some("a"),
        ),
        (r#"{{ "X" | env | default 8080 | quote }}"#, Some("8080")),
        (r#"{{ (default 1.5 ("X" | env)) }}"#, Some("1.5")),
        (r#"{{ (env "X" | default true) | quote }}"#, Some("true")),
    ] {
        let default = default.map(str::to_owned);
        assert_eq!(use_of_x(text), VariableUse::Printed { default }, "{text}");
    }
}

#[test]
fn any_other_use_makes_a_variable_computed() {
    for text in [
        r#"{{ env "X" }}{{ if env "X" }}{{ end }}"#,
        r#"{{ with "X" | env }}{{ end }}{{ env "X" }}"#,
        r#"{{ $x := env "X" }}"#,
        r#"{{ env "X" | upper }}"#,
        r#"{{ env "X" | quote | quote }}"#,
        r#"{{ env "X" | quote | default "a" }}"#,
        r#"{{ env "X" | default .a }}"#,
        r#"{{ env "X" | default "{a}" }}"#,
        r#"{{ env "X" | default "a" | default "b" }}"#,
        r#"{{ env "X" | default "a" }}{{ env "X" | default "b" }}"#,
        r#"{{ env "X" | default "a" }}{{ env "X" }}"#,
        r#"{{ default (env "X") "a" }}"#,
        r#"{{ (env "X" | fromJson).a }}"#,
        r#"{{ template "t" env "X" }}"#,
    ] {
        assert_eq!(use_of_x(text), VariableUse::Computed, "{text}");
    }
}

#[test]
fn a_name_that_is_not_a_literal_is_reported() {
    for text in [
        "{{ env .a }}",
        "{{ .a | env }}",
        "{{ `x` | upper | env }}",
        "{{ expandenv `$X` }}",
    ] {
        let uses = parse(text).unwrap().variable_uses();
        assert!(uses.has_computed_names && uses.named.is_empty(), "{text}");
    }
}

#[test]
fn a_replaced_definition_is_not_analysed() {
    let main = file("main.tmpl", "{{ block `t` . }}{{ env `OLD` }}{{ end }}");
    let templates = [file("t.tmpl", "{{ define `t` }}{{ env `NEW` }}{{ end }}")];
    let uses = TemplateProgram::parse(&main, &templates)
        .unwrap()
        .variable_uses();
    assert_eq!(uses.named.keys().collect::<Vec<_>>(), ["NEW"]);
}
