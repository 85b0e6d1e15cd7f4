//! Tests finding the settings and partials that a template refers to, with and without rendering.

use krakend_template::SettingsReference;

use crate::{parse, render};

const TEXT: &str = r#"{{ if .limits.on }}{{ include "a" }}{{ "b" | include }}{{ include .name }}{{ end }}
{{ with .service }}{{ .absent }}{{ $.hosts }}{{ end }}{{ define "t" }}{{ .ports }}{{ end }}{{ template "t" . }}"#;

fn names(references: &[SettingsReference]) -> Vec<(&str, usize)> {
    references
        .iter()
        .map(|it| (it.name.as_str(), it.position.line))
        .collect()
}

#[test]
fn a_settings_file_that_was_not_read_is_recorded_even_in_a_condition() {
    let missing = render(TEXT).unwrap().missing_settings;
    assert_eq!(names(&missing), [("limits", 1), ("hosts", 2), ("ports", 2)]);
}

#[test]
fn literal_includes_and_the_main_files_settings_are_found_in_every_branch() {
    let program = parse(TEXT).unwrap();
    assert!(program.literal_includes().iter().eq(["a", "b"]));
    let expected = [("limits", 1), ("name", 1), ("service", 2), ("hosts", 2)];
    assert_eq!(names(&program.named_settings()), expected);
}
