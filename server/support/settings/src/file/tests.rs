//! Tests reading settings from files and environment variables.

use std::net::SocketAddr;

use serde::Deserialize;

use super::*;

#[derive(Debug, Default, PartialEq, Deserialize, clap::Args)]
#[serde(deny_unknown_fields, default)]
struct TestSettings {
    #[arg(long)]
    name: Option<String>,
    #[arg(long)]
    #[serde(deserialize_with = "crate::texts")]
    seed: Option<Vec<String>>,
    #[arg(long)]
    period_s: Option<u64>,
    #[arg(long)]
    #[serde(deserialize_with = "crate::socket_address")]
    listen: Option<SocketAddr>,
    #[arg(long)]
    #[serde(deserialize_with = "crate::yes_or_no")]
    open: Option<bool>,
}

const SOURCES: SettingsSources = SettingsSources {
    program: "the-program",
    prefix: "FEW_",
    file: "/nonexistent/few.yml",
    other_variables: &["settings"],
    secrets: &[("token", "token_file")],
};

fn read(bytes: &[u8]) -> (TestSettings, String) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), bytes).expect("written");
    let mut diagnostics = SettingsDiagnostics::default();
    let settings = SOURCES.read_file(Some(file.path()), &mut diagnostics);
    let errors = crate::InvalidSettingsError(diagnostics.errors).to_string();
    (
        settings,
        errors.replace(&file.path().display().to_string(), "FILE"),
    )
}

fn read_valid(text: &str) -> TestSettings {
    let (settings, errors) = read(text.as_bytes());
    assert_eq!(errors, "", "{text}");
    settings
}

#[test]
fn a_file_is_read_as_the_clean_one_however_it_was_saved() {
    let text = "name: gateway 1\nseed:\n  - a:7000\n  - b:7000\nperiod_s: 10\nopen: true\n";
    let expected = read_valid(text);
    assert_eq!(expected.name.as_deref(), Some("gateway 1"));
    assert_eq!(expected.seed.as_ref().map(Vec::len), Some(2));
    let utf16 = text.encode_utf16().flat_map(u16::to_le_bytes);
    for (variant, bytes) in [
        ("with a mark", format!("\u{feff}{text}").into_bytes()),
        ("in UTF-16", [0xff, 0xfe].into_iter().chain(utf16).collect()),
        ("with CRLF", text.replace('\n', "\r\n").into_bytes()),
        ("with CR", text.replace('\n', "\r").into_bytes()),
        ("with tabs", text.replace("  ", "\t").into_bytes()),
        ("with wide blanks", text.replace(' ', "\u{a0}").into_bytes()),
        (
            "with unseen blanks",
            text.replace(':', "\u{200b}:").into_bytes(),
        ),
        ("without a blank", text.replace(": ", ":").into_bytes()),
        ("with quotes", text.replace("10", "\"10\"").into_bytes()),
        ("with empty lines", text.replace('\n', "\n\n").into_bytes()),
    ] {
        let (settings, errors) = read(&bytes);
        assert_eq!(
            (settings, errors.as_str()),
            (read_valid(text), ""),
            "{variant}"
        );
    }
}

#[test]
fn what_is_empty_is_not_set_and_an_address_keeps_its_brackets() {
    for text in [
        "",
        "# nothing\n",
        "name: \"\"\n",
        "name: ''  # none\nseed:\n",
        "---\n",
    ] {
        assert_eq!(read_valid(text), TestSettings::default(), "{text:?}");
    }
    let seeds = |text: &str| read_valid(text).seed.expect("seeds");
    assert_eq!(seeds("seed: [fd00::1]:7000"), ["[fd00::1]:7000"]);
    assert_eq!(
        seeds("seed: [[fd00::1]:7000, a:1]"),
        ["[fd00::1]:7000", "a:1"]
    );
    assert_eq!(seeds("seed:\n- [fd00::1]:7000"), ["[fd00::1]:7000"]);
    assert_eq!(
        seeds("seed: \"a:1, [fd00::1]:7000\""),
        ["a:1, [fd00::1]:7000"]
    );
    let listen = read_valid("listen: [::1]:80").listen;
    assert_eq!(listen, "[::1]:80".parse().ok());
    let listen = read_valid("listen: localhost:80").listen;
    assert_eq!(listen, "127.0.0.1:80".parse().ok());
}

#[test]
fn all_errors_are_reported_with_their_lines_and_valid_settings_are_still_read() {
    let text =
        "nam: x\nperiod_s: soon\nseed: a:7000\ntoken: very-secret\nopen: maybe\nzzzz:\n  - 1\n";
    let (settings, errors) = read(text.as_bytes());
    assert_eq!(settings.seed, Some(vec!["a:7000".into()]));
    let errors: Vec<&str> = errors.lines().collect();
    for fragments in [
        &["FILE", "`nam`", "line 1", "did you mean `name`?"][..],
        &["period_s", "line 2", "expected a whole number"],
        &["`token`", "line 4", "`token_file`"],
        &["open", "line 5", "true or false"],
        &["`zzzz`", "line 6", "`the-program --help` lists all"],
    ] {
        let has_all = |line: &&&str| fragments.iter().all(|fragment| line.contains(fragment));
        assert!(
            errors.iter().any(|line| has_all(&line)),
            "{fragments:?}: {errors:#?}"
        );
    }
    assert_eq!(errors.len(), 5, "{errors:#?}");
    assert!(!errors.concat().contains("very-secret"));
}

#[test]
fn an_unreadable_file_is_reported_with_the_reason() {
    let latin = b"name: caf\xe9";
    for (bytes, expected) in [
        (&b"seed"[..], "`key: value` lines"),
        (latin, "UTF-8"),
        (b"name: [a", "line"),
    ] {
        let (_, errors) = read(bytes);
        assert!(errors.contains(expected), "{errors}");
    }
    let mut diagnostics = SettingsDiagnostics::default();
    let _: TestSettings = SOURCES.read_file(None, &mut diagnostics);
    assert!(
        diagnostics.errors.is_empty(),
        "the usual file may be missing"
    );
    let _: TestSettings =
        SOURCES.read_file(Some(Path::new("/nonexistent/x.yml")), &mut diagnostics);
    assert_eq!(diagnostics.errors.len(), 1);
}

#[test]
fn variables_are_parsed_like_the_file_and_unrelated_ones_are_ignored() {
    let mut diagnostics = SettingsDiagnostics::default();
    let variables = [
        ("FEW_NAME", "42"),
        ("FEW_PERIOD_S", " 10 "),
        ("FEW_SEED", "a:1, b:2,"),
        ("FEW_OPEN", "yes"),
        ("FEW_LISTEN", ""),
        ("FEW_SETTINGS", "x"),
        ("FEW_PORT", "tcp://10.0.0.1:80"),
        ("FEW_SEDE", "c:3"),
        ("OTHER", "x"),
    ];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let settings: TestSettings = SOURCES.read_environment(variables, &mut diagnostics);
    assert_eq!(settings.name.as_deref(), Some("42"));
    assert_eq!(
        (settings.period_s, settings.open, settings.listen),
        (Some(10), Some(true), None)
    );
    assert_eq!(
        crate::parse_list(&settings.seed.expect("seeds")),
        ["a:1", "b:2"]
    );
    assert!(diagnostics.errors.is_empty(), "{diagnostics:?}");
    let [warning] = diagnostics.warnings.as_slice() else {
        panic!("{diagnostics:?}");
    };
    assert!(warning.contains("FEW_SEDE") && warning.contains("`seed`"));
    let invalid = [("FEW_PERIOD_S".to_owned(), "soon".to_owned())];
    let _: TestSettings = SOURCES.read_environment(invalid, &mut diagnostics);
    let message = diagnostics.errors[0].to_string();
    assert!(message.contains("FEW_PERIOD_S") && message.ends_with("expected a whole number"));
}
