//! Tests of which template variables a node is required to set.

use super::*;

#[test]
fn a_variable_is_required_however_it_is_transformed_unless_it_has_a_default() {
    for (action, is_required) in [
        (r#"env "X" | splitList "," | compact | toJson"#, true),
        (r#"env "X" | b64enc | quote"#, true),
        (r#"env "X" | lower | quote"#, true),
        (r#"env "X" | trunc 4 | quote"#, true),
        (
            r#"env "Y" | default "y" | trunc 4 | cat (env "X" | default "") | quote"#,
            false,
        ),
        (r#"env "X" | int"#, true),
        (r#"env "X" | float64"#, true),
        (r#"env "X" | fromJson | toJson"#, true),
        (r#"env "X" | int | default 5"#, false),
        (r#"env "X" | default "5" | atoi"#, false),
        (r#"env "X" | lower | default "a" | quote"#, false),
        (r#"eq (env "X" | lower) "on""#, false),
    ] {
        let published = publish(&format!(r#"{{"a": {{{{ {action} }}}} }}"#), &[]).expect(action);
        assert_eq!(published.resolve_on(&[]).is_err(), is_required, "{action}");
    }
}

#[test]
fn a_publishers_password_stays_out_of_the_version_under_its_short_names() {
    for name in ["DB_PASS", "db_pwd", "GITHUB_PAT", "SENTRY_DSN"] {
        let main = format!(r#"{{"a": "{{{{ env "{name}" | trim }}}}"}}"#);
        let published = publish(&main, &[(name, "hunter2")]).expect(name);
        assert_eq!(
            published.manifest.variables,
            Some(BTreeMap::new()),
            "{name}"
        );
    }
}

#[test]
fn a_printed_variable_is_required_wherever_it_stands_in_any_format() {
    for (output, main, value, expected) in [
        (
            "a.yml",
            r#"l: [{{ env "X" }}]"#,
            "a, b",
            json!({"l": ["a", "b"]}),
        ),
        (
            "a.yml",
            "l: 1\n{{ env \"X\" }}\nn: 2",
            "m: 3",
            json!({"l": 1, "m": 3, "n": 2}),
        ),
        (
            "a.toml",
            r#"l = [{{ env "X" }}]"#,
            "1, 2",
            json!({"l": [1, 2]}),
        ),
        (
            "a.json",
            r#"{ {{ env "X" }} }"#,
            r#""l": 1"#,
            json!({"l": 1}),
        ),
        ("a.json", r#"{"l": {{ env "X" }}0}"#, "1", json!({"l": 10})),
        (
            "a.json",
            r#"{"l": "${{ env "X" }}"}"#,
            "1",
            json!({"l": "$1"}),
        ),
        (
            "a.json",
            r#"{{ if not (env "Y") }}{{ fail "set Y" }}{{ end }}{"l": "{{ env "X" | b64enc }}"}"#,
            "a",
            json!({"l": "YQ=="}),
        ),
    ] {
        let published = publish_as(output, main, &[]).expect(main);
        assert_eq!(
            published.resolve_on(&[("X", value), ("Y", "1")]),
            Ok(expected),
            "{main}"
        );
        let error = published.resolve_on(&[("Y", "1")]).expect_err(main);
        assert!(error.contains("X is not set"), "{error}");
    }
}

#[test]
fn a_variable_that_switches_a_protection_on_is_required() {
    for namespaces in [
        r#"{{ if env "X" }}"auth/validator": {"alg": "RS256"}{{ end }}"#,
        r#""auth/validator": {"roles": [{{ range splitList "," (env "X") }}{{ if . }}"{{ . }}"{{ end }}{{ end }}]}"#,
    ] {
        let published = publish(&with_namespaces(namespaces), &[]).expect(namespaces);
        let error = published.resolve_on(&[]).expect_err(namespaces);
        assert!(error.contains("X is not set"), "{error}");
        assert!(published.resolve_on(&[("X", "admin")]).is_ok());
    }
}

#[test]
fn a_variable_is_required_whichever_value_switches_a_protection_on() {
    let guarded = |before: &str, condition: &str| {
        let validator = r#""auth/validator": {"alg": "RS256"}"#;
        with_namespaces(&format!(
            "{before}{{{{ if {condition} }}}}{validator}{{{{ end }}}}"
        ))
    };
    for (before, condition, required) in [
        ("", r#"eq (env "X") "prod""#, &["X"][..]),
        ("", r#"env "X" | lower | hasPrefix "prod""#, &["X"]),
        ("", r#"has (env "X") (list "test" "prod")"#, &["X"]),
        (
            "",
            r#"has (env "X") (splitList "," "test-1,prod-1")"#,
            &["X"],
        ),
        ("", r#"has (env "X") (splitList " " "test prod")"#, &["X"]),
        ("", r#"eq (printf "%s-eu" (env "X")) "prod-eu""#, &["X"]),
        ("", r#"eq (atoi (env "X")) 2"#, &["X"]),
        ("", r#"index .hosts (env "X")"#, &["X"]),
        (
            r#"{{ $x := env "X" | default "dev" }}"#,
            r#"eq $x "prod""#,
            &["X"],
        ),
        (
            r#"{{ $d := dict "s" (env "X") }}"#,
            r#"eq $d.s "prod""#,
            &["X"],
        ),
        (
            r#"{{ if eq (env "LOG") "debug" }} {{ end }}"#,
            r#"and (eq (env "X") "prod") (eq (env "Y") "eu") (env "Z")"#,
            &["X", "Y", "Z"],
        ),
        // The variable is not required here, because the protection stays on when it is unset.
        ("", r#"ne (env "X") "dev""#, &[]),
    ] {
        let published = publish(&guarded(before, condition), &[]).expect(condition);
        let found = published
            .preview
            .required_on_nodes
            .clone()
            .expect(condition);
        assert_eq!(Vec::from_iter(found), required, "{condition}");
        assert_eq!(
            published.resolve_on(&[]).is_ok(),
            required.is_empty(),
            "{condition}"
        );
    }
}

#[test]
fn a_variable_is_required_in_a_project_too_large_to_try_every_word() {
    let words: Vec<_> = (0..50).map(|it| format!("\"w{it:02}\"")).collect();
    let main = format!(
        r#"{{"name": "{{{{ repeat 1000000 "x" }}}}", "endpoints": [{{"endpoint": "/a", "extra_config": {{
        {{{{ $stages := list {} }}}}{{{{ if has (env "STAGE") (slice $stages 49) }}}}"auth/validator": {{"alg": "HS256"}}{{{{ end }}}} }}}}]}}"#,
        words.join(" ")
    );
    let required = publish(&main, &[]).expect("published").preview;
    assert_eq!(required.required_on_nodes, Some(["STAGE".into()].into()));
}
