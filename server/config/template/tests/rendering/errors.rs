//! Errors name the file, the line and the cause.

use krakend_template::{
    RenderOptions, TemplateErrorKind, TemplateProgram, UNSUPPORTED_FUNCTIONS, supported_functions,
};

use crate::{file, parse, render, run};

#[test]
fn a_syntax_error_has_its_line() {
    for (text, expected) in [
        ("{{ if 1 }}\n\n", "`if` is never closed"),
        ("{{ end }}\nlost text", "`end` has no block"),
        ("{{ else }}\nlost text", "`else` has no"),
        ("{{ 1\n\n", "the action is never closed"),
        ("{{/* \n", "the comment is never closed"),
        ("{{ \"a\n\" }}", "the string is never closed"),
        (r#"{{ "\d" }}"#, "invalid escape"),
        (
            "{{ if 0 }}{{ nothing }}{{ end }}",
            "function `nothing` is not defined",
        ),
        ("{{ $x }}", "undefined variable `$x`"),
        ("{{ break }}", "inside `range`"),
        ("{{ 1 # 2 }}", "unexpected character"),
        ("{{ (1 }}", "expected"),
    ] {
        let error = parse(&format!(
            "{{{{- /* a\r\nb */ -}}}}\r\n{{{{ `\r\n` }}}}{text}"
        ))
        .unwrap_err();
        assert!(
            matches!(error.kind, TemplateErrorKind::Syntax(_)),
            "{error}"
        );
        assert!(
            error.to_string().starts_with("conf/main.tmpl:4: "),
            "{error}"
        );
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn an_execution_error_has_the_line_of_the_failing_call() {
    let error = render("{{ list\n(upper \"a\")\n(upper\n.service.port) }}").unwrap_err();
    assert_eq!(
        error.to_string(),
        "conf/main.tmpl:3: `upper`: argument 1 must be a string, not a float64; convert it with `toString`"
    );
}

#[test]
fn comparing_a_setting_with_an_integer_says_what_to_do() {
    let error = render("{{ eq .service.port 8080 }}").unwrap_err();
    assert!(matches!(error.kind, TemplateErrorKind::Execution(_)));
    assert!(
        error.to_string().contains("convert them with `int`"),
        "{error}"
    );
}

#[test]
fn an_error_names_the_file_that_defines_the_failing_template() {
    let helpers = [file(
        "templates/a.tmpl",
        "{{ define \"t\" }}\n\n{{ div 1 . }}{{ end }}",
    )];
    let error_of = |text| {
        let program = TemplateProgram::parse(&file("main.tmpl", text), &helpers).unwrap();
        run(&program, &RenderOptions::default())
            .unwrap_err()
            .to_string()
    };
    assert_eq!(
        error_of(r#"{{ template "t" 0 }}"#),
        "templates/a.tmpl:3: `div`: division by zero"
    );
    assert_eq!(
        error_of(r#"{{ template "t" 1 }}{{ fail "x" }}"#),
        "main.tmpl:1: `fail`: x"
    );
    assert!(
        error_of("\n{{ template \"u\" }}")
            .starts_with("main.tmpl:2: template \"u\" is not defined")
    );
}

#[test]
fn an_unsupported_function_is_refused_by_name_even_where_it_never_runs() {
    for name in UNSUPPORTED_FUNCTIONS {
        let error = render(&format!(
            "\n{{{{ if false }}}}{{{{ {name} }}}}{{{{ end }}}}"
        ))
        .unwrap_err();
        assert_eq!(
            error.kind,
            TemplateErrorKind::UnsupportedFunction(name.to_string())
        );
        assert_eq!(error.position.line, 2);
    }
}

#[test]
fn every_function_is_defined_once_and_listed_in_the_readme() {
    let names = supported_functions();
    assert!(names.is_sorted_by(|left, right| left < right));
    let readme = include_str!("../../README.md");
    let words: Vec<_> = readme.split(['`', ' ', '\n']).collect();
    for name in names.iter().chain(UNSUPPORTED_FUNCTIONS) {
        assert!(words.contains(name), "README.md does not list {name}");
    }
}

#[test]
fn a_result_that_is_not_utf_8_is_an_error() {
    for text in [r#"{{ trunc 1 "é" }}"#, r#"{{ b64dec "/w==" }}"#] {
        assert!(
            render(text)
                .unwrap_err()
                .to_string()
                .contains("not valid UTF-8")
        );
    }
}
