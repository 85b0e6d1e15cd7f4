//! Tests of loading, merging and validating settings.

use super::*;

fn load(
    flags: PartialSettings,
    env: &[(&str, &str)],
    file: &str,
) -> Result<ManagerConfig, InvalidSettingsError> {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("cluster-manager.yml");
    std::fs::write(&path, file).expect("written");
    let env = env.iter().map(|(k, v)| (k.to_string(), v.to_string()));
    ManagerConfig::load(flags, env, Some(&path))
}

#[test]
fn a_flag_wins_over_the_environment_and_that_over_the_file() {
    let flags = PartialSettings {
        name: Some("flag".into()),
        ..PartialSettings::default()
    };
    let env = [("KRAKEND_CM_NAME", "env"), ("KRAKEND_CM_GRACE_S", "7")];
    let settings = load(flags, &env, "name: file\ngrace_s: 9\nreap_s: 11").expect("settings");
    assert_eq!(settings.name, "flag");
    assert_eq!((settings.grace_ms, settings.reap_ms), (7_000, 11_000));
}

#[test]
fn an_unknown_key_is_refused_by_name_with_the_known_ones() {
    let error = load(PartialSettings::default(), &[], "nam: x").expect_err("refused");
    let text = error.to_string();
    assert!(text.contains("`nam`") && text.contains("`name`"), "{text}");
}

#[test]
fn injected_and_empty_variables_are_ignored_and_an_unknown_one_warns() {
    let env = [
        ("KRAKEND_CM_PORT", "tcp://10.0.0.1:9897"),
        ("KRAKEND_CM_SERVICE_HOST", "10.0.0.1"),
        ("KRAKEND_CM_DATA_DIR", ""),
        ("KRAKEND_CM_GRACE", "7"),
    ];
    let settings = load(PartialSettings::default(), &env, "data_dir: \"\"").expect("settings");
    let default_dir = Path::new("/var/lib/krakend-cluster-manager");
    assert_eq!(settings.data_dir, default_dir);
    let [warning] = settings.warnings.as_slice() else {
        panic!("{:?}", settings.warnings);
    };
    assert!(
        warning.contains("KRAKEND_CM_GRACE") && warning.contains("grace_s"),
        "{warning}"
    );
}

/// Covers addresses given in a file, in the environment and as flags.
#[test]
fn addresses_are_normalized_in_every_source() {
    let input = "http://a:7001, fd00::1:7001,c,";
    let expected = ["a:7001", "[fd00::1]:7001", "c:7001"];
    let flags = PartialSettings {
        peers: Some(vec![input.into()]),
        ..PartialSettings::default()
    };
    let file = format!("peers: {input}");
    for settings in [
        load(PartialSettings::default(), &[], &file),
        load(
            PartialSettings::default(),
            &[],
            "peers: [a, [fd00::1]:7001, 'http://c']",
        ),
        load(
            PartialSettings::default(),
            &[("KRAKEND_CM_PEERS", input)],
            "",
        ),
        load(flags, &[], ""),
    ] {
        assert_eq!(settings.expect("settings").peers, expected);
    }
    let text = "listen: '::'\nadvertise: fd00::1\nlisten_http: ':80'\nlog_level: WARNING";
    let settings = load(PartialSettings::default(), &[], text).expect("settings");
    assert_eq!(settings.listen_http, "[::]:80");
    assert_eq!(
        settings.advertised(&settings.listen_nodes),
        "[fd00::1]:7000"
    );
    assert_eq!(settings.log_level, "warn");
}

#[test]
fn all_errors_are_reported_at_once() {
    let file = "nam: x\nlog_level: loud\nbackup_keep: many\nlisten_http: localhost\ngrace_s: soon";
    let error = load(PartialSettings::default(), &[], file).expect_err("refused");
    let text = error.to_string();
    for key in [
        "`nam`",
        "log_level",
        "backup_keep",
        "listen_http",
        "grace_s",
    ] {
        assert!(text.contains(key), "{key}: {text}");
    }
    assert_eq!(text.lines().count(), 5, "{text}");
}

#[test]
fn a_wrong_key_is_reported_with_its_position_and_a_wrong_value_without_type_names() {
    let error_text = |env: &[(&str, &str)], file: &str| {
        let error = load(PartialSettings::default(), env, file).expect_err("refused");
        error.to_string()
    };
    let text = error_text(&[], "name: x\nsecert_file: y");
    assert!(
        text.ends_with(
            "there is no setting `secert_file` at line 2 column 1; did you mean `secret_file`?"
        ),
        "{text}"
    );
    let text = error_text(&[("KRAKEND_CM_GRACE_S", "soon")], "");
    assert!(text.ends_with("expected a whole number"), "{text}");
    assert!(error_text(&[], "xyzzy: 1").contains("--help"));
    assert!(error_text(&[], "listen: 127.0.0.1:9897").contains("without a port"));
}

#[test]
fn three_expected_managers_need_three_peers() {
    let text = load(
        PartialSettings::default(),
        &[],
        "bootstrap_expect: 3\npeers: ['a:7001']",
    )
    .expect_err("refused")
    .to_string();
    assert!(text.contains("exactly that many"), "{text}");
}

#[test]
fn snapshots_are_set_in_the_environment_as_in_the_file() {
    let env = [
        ("KRAKEND_CM_RAFT_SNAPSHOT_THRESHOLD_BYTES", "8192"),
        ("KRAKEND_CM_RAFT_SNAPSHOT_INTERVAL", "2s"),
    ];
    let settings =
        load(PartialSettings::default(), &env, "raft_trailing_logs: 16").expect("settings");
    let snapshots = settings.snapshots;
    assert_eq!(
        (snapshots.threshold_bytes, snapshots.keep_entries),
        (8_192, 16)
    );
    assert_eq!(snapshots.interval.as_secs(), 2);
}

#[test]
fn an_address_without_a_port_is_refused() {
    let text = load(PartialSettings::default(), &[], "listen_http: localhost")
        .expect_err("refused")
        .to_string();
    assert!(
        text.contains("listen_http") && text.contains("host:port"),
        "{text}"
    );
}
