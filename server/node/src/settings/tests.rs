//! Tests of the precedence, parsing and validation of the node's settings.

use krakend_settings::keys;

use super::{InvalidSettingsError, NodeSettings, PartialSettings};

fn load(
    flags: PartialSettings,
    env: &[(&str, &str)],
    file: &str,
) -> Result<NodeSettings, InvalidSettingsError> {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("service.yml");
    std::fs::write(&path, file).expect("written");
    let env = env.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
    NodeSettings::load(flags, env, Some(&path))
}

fn load_error(env: &[(&str, &str)], file: &str) -> String {
    match load(PartialSettings::default(), env, file) {
        Ok(_) => panic!("these settings must be refused"),
        Err(error) => error.to_string(),
    }
}

#[test]
fn a_flag_wins_over_the_environment_and_that_over_the_file() {
    let flags = PartialSettings {
        name: Some("flag".into()),
        ..PartialSettings::default()
    };
    let env = [
        ("KRAKEND_NODE_NAME", "env"),
        ("KRAKEND_NODE_SHUTDOWN_GRACE_S", "7"),
    ];
    let file = "name: file\nshutdown_grace_s: 9\nsample_period_s: 5";
    let settings = load(flags, &env, file).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(settings.name, "flag");
    assert_eq!(settings.shutdown_grace.as_secs(), 7);
    assert_eq!(settings.sample_period.as_secs(), 5);
}

#[test]
fn the_number_of_threads_is_a_positive_setting() {
    let threads = |env: &[(&str, &str)], file: &str| {
        let settings = load(PartialSettings::default(), env, file);
        let settings = settings.unwrap_or_else(|error| panic!("{error}"));
        settings.limits.threads.map(usize::from)
    };
    assert_eq!(threads(&[], ""), None);
    assert_eq!(threads(&[], "threads: 3"), Some(3));
    assert_eq!(
        threads(&[("KRAKEND_NODE_THREADS", "5")], "threads: 3"),
        Some(5)
    );
    assert!(load_error(&[], "threads: 0").contains("threads"));
}

#[test]
fn one_seed_and_a_list_of_seeds_are_both_taken() {
    let seeds =
        |file: &str| load(PartialSettings::default(), &[], file).map(|settings| settings.seeds);
    assert_eq!(
        seeds("seed: 192.168.1.100:7000").ok(),
        Some(vec!["192.168.1.100:7000".into()])
    );
    assert_eq!(
        seeds("seed: [a:1, 'b:2']").ok(),
        Some(vec!["a:1".into(), "b:2".into()])
    );
    assert_eq!(seeds("").ok(), Some(vec![]));
    let expected = ["a:7000", "[fd00::1]:7000", "c:7100"].map(String::from);
    for text in ["http://a, fd00::1, c:7100,", "[a, fd00::1:7000, 'c:7100']"] {
        let seeds = seeds(&format!("seed: {text}")).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(seeds, expected, "{text}");
    }
}

#[test]
fn an_unknown_key_is_an_error_and_an_unknown_variable_a_warning_both_with_a_suggestion() {
    let text = load_error(&[], "sed: a:7000");
    assert!(text.contains("`sed` at line 1") && text.contains("did you mean `seed`?"));
    let text = load_error(&[], "replicas: 3");
    assert!(text.contains("`krakend-node --help` lists all"), "{text}");
    let env = [
        ("KRAKEND_NODE_SEDE", "a:7000"),
        ("KRAKEND_NODE_DATA_DIR", ""),
    ];
    let settings =
        load(PartialSettings::default(), &env, "").unwrap_or_else(|error| panic!("{error}"));
    let [warning] = settings.warnings.as_slice() else {
        panic!("{:?}", settings.warnings);
    };
    assert!(warning.contains("KRAKEND_NODE_SEDE") && warning.contains("`seed`"));
    assert_eq!(
        settings.data_dir,
        std::path::Path::new("/var/lib/krakend-node")
    );
}

/// Loads `deploy/service.yml` both unchanged and with all its commented-out keys enabled.
#[test]
fn the_annotated_example_is_true_and_names_every_key_and_its_default() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/service.yml");
    let example = std::fs::read_to_string(path).expect("the example");
    let unchanged =
        load(PartialSettings::default(), &[], &example).unwrap_or_else(|e| panic!("{e}"));
    assert_eq!(
        unchanged.seeds,
        ["192.168.1.100:7000"],
        "as the documents of 2017"
    );
    let keys = keys::<PartialSettings>();
    let uncommented = |line: &str| {
        let key = line.strip_prefix('#').and_then(|it| it.split_once(':'));
        match key {
            Some((key, _)) if keys.iter().any(|it| it == key) => line[1..].to_owned(),
            _ => line.to_owned(),
        }
    };
    let lines: Vec<String> = example.lines().map(uncommented).collect();
    for key in &keys {
        let begins = |line: &&String| line.starts_with(&format!("{key}:"));
        assert_eq!(lines.iter().filter(begins).count(), 1, "{key}");
    }
    let all =
        load(PartialSettings::default(), &[], &lines.join("\n")).unwrap_or_else(|e| panic!("{e}"));
    let defaults =
        load(PartialSettings::default(), &[], "seed: s:1").unwrap_or_else(|e| panic!("{e}"));
    // The example must show the default value of each setting that has one.
    assert_eq!(all.data_dir, defaults.data_dir);
    assert_eq!(all.join_token_file, defaults.join_token_file);
    assert_eq!(all.gossip_listen, defaults.gossip_listen);
    assert_eq!(all.api_listen, defaults.api_listen);
    assert_eq!(all.gateway, defaults.gateway);
    assert_eq!(all.sample_period, defaults.sample_period);
    assert_eq!(all.shutdown_delay, defaults.shutdown_delay);
    assert_eq!(all.shutdown_grace, defaults.shutdown_grace);
    assert_eq!(all.retry_max, defaults.retry_max);
    assert_eq!(all.log_format, defaults.log_format);
    assert_eq!(all.log_level, defaults.log_level);
}

#[test]
fn a_join_token_in_the_settings_file_is_refused_and_not_repeated() {
    let text = load_error(&[], "join_token: very-secret");
    assert!(
        text.contains("join_token_file") && !text.contains("very-secret"),
        "{text}"
    );
}

#[test]
fn errors_for_invalid_values_say_what_to_write() {
    let text = load_error(
        &[],
        "seed: 'manager-1:http'\nsample_period_s: 7\nlog_level: loud",
    );
    let lines: Vec<&str> = text.lines().collect();
    for (key, expected) in [
        ("seed", "not a port"),
        ("sample_period_s", "divide a minute"),
        ("log_level", "error, warn"),
    ] {
        let matching = lines.iter().find(|line| line.starts_with(key));
        assert!(
            matching.is_some_and(|it| it.contains(expected)),
            "{key}: {text}"
        );
    }
}

#[test]
fn labels_are_taken_as_a_map_a_list_or_a_text_and_numbers_stay_as_written() {
    let labels = |flags, env: &[(&str, &str)], file| {
        let settings = load(flags, env, file).unwrap_or_else(|error| panic!("{error}"));
        let labels = settings.labels.iter().map(|(k, v)| format!("{k}={v}"));
        labels.collect::<Vec<_>>()
    };
    let expected = ["a.b/os=1.10", "new=true", "zone=ams 1"];
    for file in [
        "labels:\n  zone: ' ams 1 '\n  new: true\n  a.b/os: 1.10",
        "labels: {zone: ams 1, new: true, a.b/os: 1.10}",
        "labels: [zone=ams 1, 'new=true, a.b/os=1.10']",
        "labels: zone = ams 1 , new=true,a.b/os=1.10,",
    ] {
        assert_eq!(
            labels(PartialSettings::default(), &[], file),
            expected,
            "{file}"
        );
    }
    assert!(labels(PartialSettings::default(), &[], "labels:").is_empty());
    let (env, file) = ([("KRAKEND_NODE_LABELS", "a=env, b=2")], "labels: {c: file}");
    assert_eq!(
        labels(PartialSettings::default(), &env, file),
        ["a=env", "b=2"]
    );
    let flags = PartialSettings {
        labels: Some(vec!["a=flag".into()]),
        ..PartialSettings::default()
    };
    assert_eq!(labels(flags, &env, file), ["a=flag"]);
}

#[test]
fn a_label_beyond_the_bounds_is_refused_by_its_name() {
    let many = |count| (1..=count).map(|n| format!("k{n}=v,")).collect::<String>();
    let at_limit = format!("labels: {}{1}={1}", many(31), "x".repeat(63));
    assert!(load(PartialSettings::default(), &[], &at_limit).is_ok());
    let long = "x".repeat(64);
    for (input, label, expected) in [
        ("zone", "zone", "key=value"),
        ("zone=", "zone=", "1 to 63 printable"),
        ("zone=a=b", "zone=a=b", "no comma"),
        ("=ams", "=ams", "a key has"),
        ("my zone=ams", "my zone", "a key has"),
        ("zone=a,zone=b", "zone=b", "keep one"),
        ("{zone: 'a,rack=1'}", "`zone`", "no comma"),
        ("{zone: \"a\\tb\"}", "`zone`", "printable"),
        ("{zone: }", "`zone`", "1 to 63 printable"),
        ("{zone: [a]}", "zone", "expected a string"),
        (format!("{long}=a").as_str(), long.as_str(), "a key has"),
        (format!("a={long}").as_str(), long.as_str(), "a value has"),
        (many(33).as_str(), "k33", "at most 32"),
    ] {
        let text = load_error(&[], &format!("labels: {input}"));
        let is_explained = ["labels", label, expected]
            .iter()
            .all(|it| text.contains(it));
        assert!(is_explained, "{input}: {text}");
    }
}

#[test]
fn a_proxys_password_is_refused_in_a_flag_and_repeated_in_no_message() {
    let url = "http://site:hunter2@proxy:3128";
    let from_environment = [("KRAKEND_NODE_MANAGER_PROXY", url)];
    load(
        PartialSettings::default(),
        &from_environment,
        "seed: manager-1",
    )
    .expect("accepted");
    let flags = PartialSettings {
        manager_proxy: Some(url.into()),
        ..PartialSettings::default()
    };
    let as_flag = load(flags, &[], "seed: manager-1")
        .err()
        .expect("refused")
        .to_string();
    let wrong_scheme = load_error(
        &[],
        "seed: manager-1\nmanager_proxy: ftp://site:hunter2@proxy",
    );
    for message in [as_flag, wrong_scheme] {
        assert!(
            message.contains("manager_proxy") && !message.contains("hunter2"),
            "{message}"
        );
    }
}

#[test]
fn only_a_node_of_a_fleet_delays_its_stop_by_default() {
    for (file, seconds) in [
        ("seed: s:1", 5),
        ("seed: s:1\nshutdown_delay_s: 0", 0),
        ("config: krakend.json", 0),
    ] {
        let settings = load(PartialSettings::default(), &[], file).expect(file);
        assert_eq!(settings.shutdown_delay.as_secs(), seconds, "{file}");
    }
}
