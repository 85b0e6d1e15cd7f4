//! Placeholders, partials, missing values, and results that the differential test cannot compare.

use krakend_template::RenderOptions;

use crate::{PLACEHOLDER, render, render_with};

fn render_with_empty_placeholders(text: &str) -> String {
    let options = RenderOptions {
        placeholders_are_empty: true,
        ..RenderOptions::default()
    };
    render_with(text, &options).unwrap().text
}

#[test]
fn a_placeholder_behaves_as_its_text() {
    let text = r#"{{ env "LATER" }} {{ env "LATER" | printf "<%s>" | quote }} {{ expandenv "a$LATER" | splitList "," }}"#;
    let expected = r#"@later@ "<@later@>" [a@later@]"#;
    assert_eq!(render(text).unwrap().text, expected);
    assert_eq!(render_with_empty_placeholders(text), expected);
}

#[test]
fn a_placeholder_counts_as_empty_only_with_the_option() {
    for (action, normal, empty) in [
        ("if $p }}yes{{ else }}no{{ end", "yes", "no"),
        ("with $p }}yes{{ else }}no{{ end", "yes", "no"),
        ("not $p", "false", "true"),
        ("and $p 1", "1", PLACEHOLDER),
        ("or $p 1", PLACEHOLDER, "1"),
        ("$p | trim | default 1", PLACEHOLDER, "1"),
        ("empty $p", "false", "true"),
        ("coalesce $p 1", PLACEHOLDER, "1"),
        ("all 1 $p", "true", "false"),
        ("any 0 $p", "true", "false"),
        ("list $p | compact | len", "1", "1"),
        ("eq $p `x` ``", "false", "true"),
        ("ne `` $p | ternary 1 2", "1", "2"),
        ("print $p `x` | empty", "false", "false"),
    ] {
        let text = format!("{{{{ $p := env `LATER` }}}}{{{{ {action} }}}}");
        assert_eq!(render(&text).unwrap().text, normal, "{action}");
        assert_eq!(render_with_empty_placeholders(&text), empty, "{action}");
    }
}

#[test]
fn a_partial_is_inserted_unrendered_and_a_missing_one_is_recorded() {
    let text = "{{ include `partial` }}\n{{ range 3 }}{{ include `absent` }}{{ end }}.";
    let rendering = render(text).unwrap();
    assert_eq!(rendering.text, "{{ raw }}\n.");
    let [missing] = &rendering.missing_includes[..] else {
        panic!("{rendering:?}");
    };
    assert_eq!(missing.name, "absent");
    assert_eq!(missing.position.to_string(), "conf/main.tmpl:2");
}

#[test]
fn a_host_can_reject_a_partial() {
    assert_eq!(
        render("{{ include `../x` }}").unwrap_err().to_string(),
        r#"conf/main.tmpl:1: `include`: "../x" is outside the directory"#
    );
}

#[test]
fn missing_values_are_recorded_once_for_each_line_and_bounded() {
    let rendering = render("{{ .a | default 1 }}\n{{ range 2 }}{{ $.a.b }}{{ end }}").unwrap();
    assert_eq!(rendering.text, "1\n<no value><no value>");
    let lines: Vec<_> = rendering
        .missing_values
        .iter()
        .map(|position| position.line)
        .collect();
    assert_eq!(lines, [2]);
    assert_eq!(
        render(&"{{ .a }}\n".repeat(500))
            .unwrap()
            .missing_values
            .len(),
        100
    );
}

#[test]
fn keys_and_values_are_sorted_by_key() {
    let text = "{{ $d := dict `b` 1 `c` 3 `a` 2 }}{{ keys $d }}{{ values $d }}";
    assert_eq!(render(text).unwrap().text, "[a b c][2 1 3]");
}

#[test]
fn each_uuid_is_new() {
    assert_eq!(render("{{ eq uuidv4 uuidv4 }}").unwrap().text, "false");
}
