//! Tests of publishing a template and then resolving or rendering it on a node.

mod required_variables;

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::files::StoredSources;
use crate::*;

type EnvVars<'v> = &'v [(&'v str, &'v str)];

struct FakeNode<'n>(EnvVars<'n>);

impl NodeEnvironment for FakeNode<'_> {
    fn value(&self, reference: &VariableReference<'_>) -> Result<Option<VariableValue>, String> {
        assert!(!reference.name.contains('/'), "{}", reference.name);
        let found = self
            .0
            .iter()
            .find(|it| it.0 == reference.name && !it.1.is_empty());
        Ok(found.map(|(name, value)| VariableValue {
            value: (*value).into(),
            is_secret: is_secret_variable(name),
        }))
    }

    fn environment(&self, name: &str) -> Option<String> {
        Some(self.0.iter().find(|it| it.0 == name)?.1.to_owned())
    }

    fn path(&self, name: &str, _: &FileRef) -> String {
        name.into()
    }
}

struct PublishedTemplate {
    preview: TemplatePreview,
    manifest: BundleManifest,
    record: TemplateRecord,
    sources: StoredSources,
}

/// Publishes `main` from a machine with this environment.
fn publish(main: &str, environment: EnvVars<'_>) -> Result<PublishedTemplate, PreviewError> {
    publish_as("krakend.json", main, environment)
}

/// Like [`publish`], for a template whose result has the format of the file `output`.
fn publish_as(
    output: &str,
    main: &str,
    environment: EnvVars<'_>,
) -> Result<PublishedTemplate, PreviewError> {
    let layout = TemplateLayout {
        output: Some(output.into()),
        main: "krakend.tmpl".into(),
        settings: Some("settings".into()),
        ..TemplateLayout::default()
    };
    let files = [
        ("krakend.tmpl", main),
        ("settings/hosts.json", r#"{"prod": "http://prod"}"#),
        ("prod.json", "1"),
    ];
    let sources = StoredSources(files.map(|it| (it.0.into(), it.1.into())).into());
    let flexible = FlexibleConfig::load(&layout, main, &sources)?;
    let lookup = |name: &str| Some(environment.iter().find(|it| it.0 == name)?.1.to_owned());
    let previewer = TemplatePreviewer::new(&flexible, &sources, &BTreeMap::new(), &lookup, false)?;
    let is_plain = previewer.references_are_exact() && previewer.knows_all_computed();
    let once = is_plain.then(|| previewer.with_references()).transpose()?;
    let preview = once.flatten().map_or_else(|| previewer.for_nodes(), Ok)?;
    let manifest = BundleManifest {
        variables: Some(previewer.known().clone()),
        render: preview
            .required_on_nodes
            .clone()
            .map(|required| NodeRendering {
                layout,
                required,
                ..NodeRendering::default()
            }),
        ..BundleManifest::default()
    };
    let record = TemplateRecord {
        unquoted_variables: previewer.unquoted_variables(),
        ..TemplateRecord::default()
    };
    Ok(PublishedTemplate {
        record,
        preview,
        manifest,
        sources,
    })
}

impl PublishedTemplate {
    fn resolve_on(&self, node: EnvVars<'_>) -> Result<Value, String> {
        let (document, node) = (self.preview.document.as_bytes(), &FakeNode(node));
        let resolved = match &self.manifest.render {
            Some(render) => render.render(document, &self.manifest, &self.sources, node),
            None => self.record.resolve(document, &self.manifest, node),
        };
        let resolved = resolved.map_err(|error| error.to_string())?;
        Ok(serde_json::from_slice(&resolved.document).expect("JSON"))
    }
}

#[test]
fn printed_variables_become_references_that_released_nodes_fill_in() {
    let main = r#"{"a": ["{{ env "A" }}"], "on": {{ env "CORS_ALLOW_CREDENTIALS" }}, "port": {{ env "P" | default 80 }}}"#;
    let published = publish(main, &[("A", "of the publisher")]).expect("published");
    assert_eq!(published.manifest.render, None);
    let node = [("A", "x"), ("CORS_ALLOW_CREDENTIALS", "true")];
    let expected = json!({"a": ["x"], "on": true, "port": 80});
    assert_eq!(published.resolve_on(&node), Ok(expected));
}

#[test]
fn nodes_render_variables_in_keys_lists_conditions_and_computed_names() {
    for (main, value, expected) in [
        (r#"{"{{ env "X" }}": 1}"#, "k", json!({"k": 1})),
        (r#"{"l": [{{ env "X" }}]}"#, "1,2", json!({"l": [1, 2]})),
        (
            r#"{ {{ env "X" }} "z": 0}"#,
            "\"a\": 1,",
            json!({"a": 1, "z": 0}),
        ),
        (
            r#"{ {{ if eq (env "X") "y" }}"a": 1{{ end }} }"#,
            "y",
            json!({"a": 1}),
        ),
        (r#"{"a": "{{ env (upper "x") }}"}"#, "v", json!({"a": "v"})),
        (
            r#"{"a": "{{ expandenv "$X-1" }}"}"#,
            "v",
            json!({"a": "v-1"}),
        ),
        (
            r#"{"l": {{ splitList "," (env "X") | toJson }}}"#,
            "a,b",
            json!({"l": ["a", "b"]}),
        ),
        (
            r#"{{ if not (env "X") }}{{ fail "set X" }}{{ end }}{"a": 1}"#,
            "1",
            json!({"a": 1}),
        ),
    ] {
        let published = publish(main, &[]).expect(main);
        assert!(published.manifest.render.is_some(), "{main}");
        assert_eq!(
            published.resolve_on(&[("X", value)]),
            Ok(expected),
            "{main}"
        );
    }
}

#[test]
fn the_publishers_value_holds_only_on_nodes_without_their_own() {
    let main = r#"{"a": "{{ env "STAGE" | upper }}"}"#;
    let published = publish(main, &[("STAGE", "prod")]).expect("published");
    assert_eq!(published.resolve_on(&[]), Ok(json!({"a": "PROD"})));
    assert_eq!(
        published.resolve_on(&[("STAGE", "dev")]),
        Ok(json!({"a": "DEV"}))
    );
}

#[test]
fn no_secret_gets_into_a_preview_or_an_error() {
    let secret = [("DB_PASSWORD", "hunter2-of-the-day")];
    let main = r#"{{ $p := env "DB_PASSWORD" }}{"a": "{{ $p }}", "b": "{{ if $p }}{{ include (b64enc $p) }}{{ end }}"}"#;
    let published = publish(main, &secret).expect("published");
    assert_eq!(published.manifest.variables, Some(BTreeMap::new()));
    assert_eq!(
        published.preview.document,
        r#"{"a": "${secret:DB_PASSWORD}", "b": ""}"#
    );
    let error = published
        .resolve_on(&secret)
        .expect_err("the include is missing");
    assert!(
        error.contains("include \"${secret:DB_PASSWORD}\""),
        "{error}"
    );
    let error = published.resolve_on(&[]).expect_err("it would be empty");
    assert!(error.contains("DB_PASSWORD is not set"), "{error}");
}

#[test]
fn the_publishers_credentials_and_own_settings_are_no_defaults() {
    let main = r#"{"a": "{{ env "DATABASE" | lower }}{{ env "KRAKEND_CM_SERVER" | lower }}"}"#;
    let environment = [
        ("DATABASE", "http://shop:hunTer2@db"),
        ("KRAKEND_CM_SERVER", "http://m"),
    ];
    let published = publish(main, &environment).expect("published");
    assert_eq!(published.manifest.variables, Some(BTreeMap::new()));
}

#[test]
fn a_node_refuses_a_rendering_without_a_protection_of_the_preview() {
    let main = r#"{"endpoints": [{"endpoint": "/a", "extra_config": {
        {{ if ne (env "STAGE") "dev" }}"auth/validator": {"alg": "RS256"}{{ end }} }}]}"#;
    let published = publish(main, &[]).expect("published");
    assert!(published.resolve_on(&[("STAGE", "prod")]).is_ok());
    let error = published.resolve_on(&[("STAGE", "dev")]).expect_err("open");
    assert!(
        error.contains("lacks \"auth/validator\" of endpoint GET /a"),
        "{error}"
    );
}

#[test]
fn missing_includes_settings_and_values_are_gaps_for_publisher_and_node() {
    let main = "{\"a\": \"{{ include \"nope\" }}\",\n{{ if .limits.on }}{{ end }}\n\"b\": \"{{ .hosts.dev }}\"}";
    let missing_inputs = publish(main, &[]).expect("rendered").preview.missing_inputs;
    let lines: Vec<_> = missing_inputs
        .iter()
        .map(|missing| missing.position.line)
        .collect();
    assert_eq!(lines, [2, 1, 3], "{missing_inputs:?}");
    let main = r#"{"a": "{{ index .hosts (env "STAGE") }}"}"#;
    let published = publish(main, &[("STAGE", "prod")]).expect("published");
    let error = published
        .resolve_on(&[("STAGE", "dev")])
        .expect_err("no such host");
    assert!(error.starts_with("krakend.tmpl:1: "), "{error}");
}

#[test]
fn a_template_on_a_node_reads_no_file_outside_its_bundle() {
    let main =
        r#"{"a": {{ include (env "FILE" | default "prod.json") }}, "b": "{{ env (env "NAME") }}"}"#;
    let published = publish(main, &[]).expect("published");
    assert_eq!(
        published.resolve_on(&[("NAME", "../x")]),
        Ok(json!({"a": 1, "b": ""}))
    );
    for file in ["/etc/hostname", "../../../../../etc/hostname"] {
        assert!(published.resolve_on(&[("FILE", file)]).is_err(), "{file}");
    }
}

/// A configuration with one endpoint that has these namespaces.
fn with_namespaces(namespaces: &str) -> String {
    format!(r#"{{"endpoints": [{{"endpoint": "/a", "extra_config": {{ {namespaces} }} }}]}}"#)
}

#[test]
fn references_give_what_krakend_renders_for_escapes_and_empty_values() {
    let main = r#"{"raw": "{{ env "A" }}", "quoted": {{ env "B" | quote }}, "empty": "{{ env "C" }}{{ env "D" | default "d" }}"}"#;
    let published = publish(main, &[]).expect("published");
    assert_eq!(published.manifest.render, None);
    let node = [("A", r"1\n2"), ("B", r"1\n2"), ("C", ""), ("D", "")];
    let expected = json!({"raw": "1\n2", "quoted": r"1\n2", "empty": "d"});
    assert_eq!(published.resolve_on(&node), Ok(expected));
}

#[test]
fn an_empty_variable_on_a_node_wins_over_the_publishers_value() {
    let main = r#"{"open": {{ if env "OPEN" }}true{{ else }}false{{ end }}}"#;
    let published = publish(main, &[("OPEN", "1")]).expect("published");
    assert_eq!(published.resolve_on(&[]), Ok(json!({"open": true})));
    assert_eq!(
        published.resolve_on(&[("OPEN", "")]),
        Ok(json!({"open": false}))
    );
}

#[test]
fn a_value_that_turns_a_protection_off_is_refused_unless_it_is_the_default() {
    let limit = |rate: &str| {
        with_namespaces(&format!(
            r#""qos/ratelimit/router": {{"max_rate": {rate} }}"#
        ))
    };
    let published = publish(&limit(r#"{{ env "RATE" }}"#), &[]).expect("published");
    assert!(published.resolve_on(&[("RATE", "5")]).is_ok());
    let error = published.resolve_on(&[("RATE", "0")]).expect_err("refused");
    assert!(error.contains("lacks \"max_rate\""), "{error}");
    let optional = publish(&limit(r#"{{ env "RATE" | default 0 }}"#), &[]).expect("published");
    assert!(optional.resolve_on(&[]).is_ok());
}

#[test]
fn a_default_keeps_its_type_through_to_json() {
    let main = r#"{"on": {{ env "X" | default true | toJson }}}"#;
    let published = publish(main, &[]).expect("published");
    assert_eq!(published.resolve_on(&[]), Ok(json!({"on": true})));
    assert_eq!(
        published.resolve_on(&[("X", "no")]),
        Ok(json!({"on": "no"}))
    );
}

#[test]
fn a_value_is_not_searched_for_references() {
    let main = r#"{"s": "{{ env "S" | upper }}", "p": "${S}:{{ env "A_PASSWORD" }}", "q": {{ env "A_PASSWORD" | upper | quote }}}"#;
    let mut published = publish(main, &[]).expect("published");
    let rendering = published
        .manifest
        .render
        .as_mut()
        .expect("rendered on nodes");
    rendering.fills_references = true;
    for password in ["Zq7$${k9Lm2Xw", "Zq7${k9Lm2}Xw", "${secret:S}"] {
        let expected =
            json!({"s": "X", "p": format!("x:{password}"), "q": password.to_uppercase()});
        assert_eq!(
            published.resolve_on(&[("S", "x"), ("A_PASSWORD", password)]),
            Ok(expected)
        );
    }
}

#[test]
fn a_settings_file_is_missed_however_it_is_reached() {
    for condition in [
        r#"index . "auth-config""#,
        r#"(dict "root" .).root.auth"#,
        r#"dig "auth" "on" false ."#,
        r#"get $ "auth""#,
        r#"index . (print "au" "th")"#,
        r#"pluck "auth" ."#,
    ] {
        let main = format!("{{ {{{{ if {condition} }}}}\"a\": 1{{{{ end }}}} }}");
        let missing_inputs = publish(&main, &[]).expect(condition).preview.missing_inputs;
        assert!(
            matches!(&missing_inputs[..], [MissingInput { kind: MissingInputKind::Settings { name }, .. }] if name.starts_with("auth")),
            "{condition}: {missing_inputs:?}"
        );
    }
    let optional = r#"{ {{ if or (hasKey . "auth") (index . (env "X")) }}"a": 1{{ end }} }"#;
    assert!(
        publish(optional, &[])
            .expect("published")
            .preview
            .missing_inputs
            .is_empty()
    );
}

#[test]
fn a_template_that_looks_for_settings_and_finds_none_at_all_has_a_gap() {
    let layout = TemplateLayout {
        main: "krakend.tmpl".into(),
        ..TemplateLayout::default()
    };
    let sources = StoredSources([].into());
    for main in [
        r#"{{ if hasKey . "a" }}{{ end }}"#,
        r#"{{ if pick . "a" "b" }}{{ end }}"#,
        "{{ range . }}{{ end }}",
        r#"{{ if index . "" }}{{ end }}"#,
        r#"{{ if (merge (dict "x" 1) .).a }}{{ end }}"#,
        r#"{{ if (omit (deepCopy .) "x").a }}{{ end }}"#,
        "{{ range keys . }}{{ end }}",
    ] {
        let flexible = FlexibleConfig::load(&layout, main, &sources).expect(main);
        let options = krakend_template::RenderOptions::default();
        let rendered = flexible.render(&sources, &mut |_| unreachable!(), &options);
        assert_eq!(rendered.expect(main).missing_inputs.len(), 1, "{main}");
    }
}

#[test]
fn a_function_that_only_krakend_has_hides_no_missing_input() {
    let layout = TemplateLayout {
        main: "krakend.tmpl".into(),
        ..TemplateLayout::default()
    };
    let sources = StoredSources([].into());
    let main = r#"{{ now | date "2006" }}{{ index . "auth" }}{{ if semverCompare "1" "1" }}{{ include (print "a" ".json") }}{{ end }}"#;
    let flexible = FlexibleConfig::load(&layout, main, &sources).expect("parsed");
    let previewer = TemplatePreviewer::new(&flexible, &sources, &BTreeMap::new(), &|_| None, false);
    assert_eq!(previewer.expect("no secrets").missing_inputs().len(), 2);
}

#[test]
fn a_template_that_only_this_renderer_fails_is_not_served_unrendered() {
    let Err(PreviewError::Render(error)) = publish(r#"{"a": "{{ trunc 1 `é` }}"}"#, &[]) else {
        panic!("half a character was rendered");
    };
    assert!(!error.falls_back_to_raw_file());
}

#[test]
fn a_secret_is_no_default_and_an_example_stays_in_the_preview() {
    let main =
        r#"{"p": "{{ (env "DB_PASS" | mustFromJson).password }}", "k": "{{ env "ROLES_KEY" }}"}"#;
    let sources = StoredSources(BTreeMap::new());
    let flexible =
        FlexibleConfig::load(&TemplateLayout::default(), main, &sources).expect("parsed");
    let pair = |name: &str, value: &str| BTreeMap::from([(name.to_owned(), value.to_owned())]);
    let with = |name, value| {
        TemplatePreviewer::new(&flexible, &sources, &pair(name, value), &|_| None, false)
    };
    assert!(with("DB_PASS", "hunter").is_err() && with("ROLES_KEY", "c2VjcmV0MQ==").is_err());
    let previewer = with("ROLES_KEY", "realm_access.roles").expect("no secret");
    assert!(previewer.for_nodes().is_err());
    let previewer = previewer.with_examples(&pair("DB_PASS", r#"{"password": "made-up"}"#));
    let preview = previewer.for_nodes().expect("rendered");
    assert!(preview.document.contains("made-up") && !previewer.known().contains_key("DB_PASS"));
    assert!(
        preview
            .required_on_nodes
            .is_some_and(|it| it.contains("DB_PASS"))
    );
}

#[test]
fn a_bundled_file_is_found_under_any_spelling_of_its_path() {
    let main = with_namespaces(
        r#""auth/validator": {"jwk_local_path": "{{ env "D" | default "./keys" }}/jwk.json"}"#,
    );
    let mut published = publish(&main, &[]).expect("published");
    published
        .manifest
        .files
        .insert("keys/jwk.json".into(), FileRef::from_content(b"{}"));
    let served = published.resolve_on(&[]).expect("resolved");
    assert_eq!(
        served["endpoints"][0]["extra_config"]["auth/validator"]["jwk_local_path"],
        "keys/jwk.json"
    );
}

#[test]
fn a_value_that_reaches_beyond_its_reference_is_read_as_krakend_reads_it() {
    let main =
        r#"{"deny": ["{{ env "F" }}"], "n": {{ env "N" }}, "quoted": {{ env "Q" | quote }}}"#;
    let published = publish(main, &[]).expect("published");
    assert_eq!(published.manifest.render, None);
    let node = [
        ("F", r#"ssn","${N}"#),
        ("N", r#"1, "m": 2"#),
        ("Q", r#"a","b"#),
    ];
    let expected = json!({"deny": ["ssn", "${N}"], "n": 1, "m": 2, "quoted": r#"a","b"#});
    assert_eq!(published.resolve_on(&node), Ok(expected));
    let lone_quote = published.resolve_on(&[("F", "a\"b"), ("N", "1"), ("Q", "q")]);
    assert_eq!(lone_quote.expect("filled in")["deny"], json!(["a\"b"]));

    let both = r#"{"raw": "{{ env "A" }}", "quoted": {{ env "A" | quote }}}"#;
    let rendered = publish(both, &[])
        .expect("published")
        .resolve_on(&[("A", r"1\n2")]);
    assert_eq!(rendered, Ok(json!({"raw": "1\n2", "quoted": r"1\n2"})));
}
