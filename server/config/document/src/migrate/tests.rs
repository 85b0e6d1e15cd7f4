//! Tests of migrating configurations, templates and settings files to syntax version 4.

use super::*;

const LONG_NAME: &str = "github.com/devopsfaith/krakend-lua/proxy/backend";

#[test]
fn layout_comments_and_unrelated_versions_are_kept_in_every_format() {
    for (format, text) in [
        (
            ConfigFormat::Json,
            "\u{feff}{\"@x\": {\"version\": 3},\r\n\t\"version\" : V, \"extra_config\": {\"NAME\": {}}}",
        ),
        (
            ConfigFormat::Yaml,
            "# ours\nversion: 'V'\nextra_config:\n  NAME: {}\n",
        ),
        (
            ConfigFormat::Toml,
            "version = V # ours\n[extra_config.\"NAME\"]\n",
        ),
        (
            ConfigFormat::Json,
            "{\"version\": V, \"port\": {{ .port }}, \"extra_config\": {\"NAME\": {}}}",
        ),
    ] {
        let before = text.replace('V', "3").replace("NAME", LONG_NAME);
        let after = text
            .replace('V', "4")
            .replace("NAME", "modifier/lua-backend");
        let migration = migrate(&before, format, false).expect(text);
        assert_eq!(migration.text, after);
        assert_eq!(migration.translation.changes.len(), 2, "{text}");
        let second_run = migrate(&after, format, false).expect(text);
        assert_eq!(
            (second_run.text, second_run.translation.changes),
            (after, vec![])
        );
    }
}

#[test]
fn a_collision_is_resolved_in_json_and_left_to_the_author_in_yaml() {
    let text = format!(
        r#"{{"version": 3, "extra_config": {{"modifier/lua-backend": {{"pre": "a"}}, "{LONG_NAME}": {{"pre": "b"}}}}}}"#
    );
    let migrated = migrate(&text, ConfigFormat::Json, false)
        .expect("JSON")
        .text;
    assert!(migrated.contains("\"a\"") && !migrated.contains("\"b\""));
    let long_first = format!(
        r#"{{"version": 3, "extra_config": {{"{LONG_NAME}": {{}}, "modifier/lua-backend": {{}}}}}}"#
    );
    let migrated = migrate(&long_first, ConfigFormat::Json, false)
        .expect("JSON")
        .text;
    assert_eq!(migrated.matches("lua-backend").count(), 1);
    let manual = migrate(&text, ConfigFormat::Yaml, false);
    assert!(matches!(manual, Err(MigrateError::NeedsManualEdit(_))));
}

#[test]
fn settings_and_partials_get_every_name_and_keep_their_data() {
    let escaped = LONG_NAME.replace('/', "\\/");
    for (before, after) in [
        (
            format!(r#"{{"version": 3, "auth": {{"{LONG_NAME}": {{}}}}}}"#),
            r#"{"version": 3, "auth": {"modifier/lua-backend": {}}}"#,
        ),
        (
            format!(
                r#"{{"version": 3, "endpoints": {{"a": [{{"extra_config": {{"{LONG_NAME}": {{}}}}}}]}}}}"#
            ),
            r#"{"version": 3, "endpoints": {"a": [{"extra_config": {"modifier/lua-backend": {}}}]}}"#,
        ),
        (
            r#"{"version": "1.0", "endpoints": []}"#.to_owned(),
            r#"{"version": "1.0", "endpoints": []}"#,
        ),
        (
            r#"{"version": "v1", "endpoints": []}"#.to_owned(),
            r#"{"version": "v1", "endpoints": []}"#,
        ),
        (
            r#"{"version": 3, "endpoints": [{"path": "/a"}]}"#.to_owned(),
            r#"{"version": 3, "endpoints": [{"path": "/a"}]}"#,
        ),
        (
            r#"{"name": "orders", "version": 3}"#.to_owned(),
            r#"{"name": "orders", "version": 3}"#,
        ),
        (
            format!(r#""{escaped}": {{"version": 3}}, "data": {{"a": {{"version": 3}}}}"#),
            r#""modifier/lua-backend": {"version": 3}, "data": {"a": {"version": 3}}"#,
        ),
    ] {
        let migration = migrate(&before, ConfigFormat::Json, false).expect("migrated");
        assert_eq!(migration.text, after);
    }
    let both = format!(r#"{{"modifier/lua-backend": {{{{ .a }}}}, "{LONG_NAME}": {{}}}}"#);
    let manual = migrate(&both, ConfigFormat::Json, false);
    assert!(matches!(manual, Err(MigrateError::NeedsManualEdit(_))));
}

#[test]
fn plugins_old_versions_and_broken_files_are_refused() {
    for text in [
        r#"{"version": 3, "extra_config": {"plugin/http-server": {}}}"#,
        r#""plugin/http-server": {"name": [{{ .name }}]}"#,
        "extra_config:\n  plugin/http-server: {name: [{{ .name }}]}",
    ] {
        assert!(migrate(text, ConfigFormat::Json, false).is_err(), "{text}");
        assert!(migrate(text, ConfigFormat::Json, true).is_ok(), "{text}");
    }
    for text in [r#"{"version": 2, "endpoints": []}"#, r#"{"version": 3,}"#] {
        assert!(migrate(text, ConfigFormat::Json, true).is_err(), "{text}");
    }
}

#[test]
fn partials_that_are_no_documents_and_main_files_of_every_shape_are_migrated() {
    for text in [
        r#"{"extra_config": {"NAME": {}}}, {"extra_config": {"NAME": {}}}"#,
        r#", {"extra_config": {"NAME": {}}},"#,
        "- extra_config:\n    NAME: {}\n",
        "version: V\nx-a: &a\n  NAME: {}\nextra_config: *a\n",
        "version = V\n[extra_config.\"NAME\"]\n",
        r#"{"version": V, {{ template "routes.tmpl" . }} }"#,
    ] {
        let before = text.replace('V', "3").replace("NAME", LONG_NAME);
        let after = text
            .replace('V', "4")
            .replace("NAME", "modifier/lua-backend");
        assert_eq!(
            migrate(&before, ConfigFormat::Json, false)
                .expect(text)
                .text,
            after
        );
    }
    let computed = r#"{"version": {{ env "V" }}, "endpoints": []}"#;
    let migration = migrate(computed, ConfigFormat::Json, false).expect("a template");
    assert!(
        migration.translation.warnings[0]
            .message
            .contains("by hand")
    );
}

#[test]
fn only_the_root_s_version_changes_and_an_uncertain_one_is_named() {
    let text = r#"{{ define "info" }}{"version": 3}{{ end }}{"version": V, "endpoints": []}"#;
    let migration =
        migrate(&text.replace('V', "3"), ConfigFormat::Json, false).expect("a template");
    assert_eq!(migration.text, text.replace('V', "4"));

    let unbalanced =
        r#"{ {{ if .a }}"extra_config": { {{ else }}"extra_config": { {{ end }} }, "version": 3}"#;
    let migration = migrate(unbalanced, ConfigFormat::Json, false).expect("a template");
    let warning = &migration.translation.warnings[0].message;
    assert!(warning.contains("make it 4 by hand"), "{warning}");
}
