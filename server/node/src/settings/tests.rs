use krakend_settings::keys;

use super::{InvalidSettingsError, Partial, Settings};

fn load(
    flags: Partial,
    env: &[(&str, &str)],
    file: &str,
) -> Result<Settings, InvalidSettingsError> {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("service.yml");
    std::fs::write(&path, file).expect("written");
    let env = env.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned()));
    Settings::load(flags, env, Some(&path))
}

fn refusal(env: &[(&str, &str)], file: &str) -> String {
    match load(Partial::default(), env, file) {
        Ok(_) => panic!("these settings must be refused"),
        Err(error) => error.to_string(),
    }
}

#[test]
fn a_flag_wins_over_the_environment_and_that_over_the_file() {
    let flags = Partial {
        name: Some("flag".into()),
        ..Partial::default()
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
fn one_seed_and_a_list_of_seeds_are_both_taken() {
    let seeds = |file: &str| load(Partial::default(), &[], file).map(|settings| settings.seeds);
    assert_eq!(
        seeds("seed: 192.168.1.100:7000").ok(),
        Some(vec!["192.168.1.100:7000".into()])
    );
    assert_eq!(
        seeds("seed: [a:1, 'b:2']").ok(),
        Some(vec!["a:1".into(), "b:2".into()])
    );
    assert_eq!(seeds("").ok(), Some(vec![]));
    let usual = ["a:7000", "[fd00::1]:7000", "c:7100"].map(String::from);
    for text in ["http://a, fd00::1, c:7100,", "[a, fd00::1:7000, 'c:7100']"] {
        let seeds = seeds(&format!("seed: {text}")).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(seeds, usual, "{text}");
    }
}

#[test]
fn an_unknown_key_is_refused_and_an_unknown_variable_is_told_with_the_one_that_was_meant() {
    let text = refusal(&[], "sed: a:7000");
    assert!(text.contains("`sed` at line 1") && text.contains("did you mean `seed`?"));
    let text = refusal(&[], "replicas: 3");
    assert!(text.contains("`krakend-node --help` lists all"), "{text}");
    let env = [
        ("KRAKEND_NODE_SEDE", "a:7000"),
        ("KRAKEND_NODE_DATA_DIR", ""),
    ];
    let settings = load(Partial::default(), &env, "").unwrap_or_else(|error| panic!("{error}"));
    let [warning] = settings.warnings.as_slice() else {
        panic!("{:?}", settings.warnings);
    };
    assert!(warning.contains("KRAKEND_NODE_SEDE") && warning.contains("`seed`"));
    assert_eq!(
        settings.data_dir,
        std::path::Path::new("/var/lib/krakend-node")
    );
}

/// `deploy/service.yml` as it is, and with every key that is commented out in it.
#[test]
fn the_annotated_example_is_true_and_names_every_key_and_its_default() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy/service.yml");
    let example = std::fs::read_to_string(path).expect("the example");
    let as_it_is = load(Partial::default(), &[], &example).unwrap_or_else(|e| panic!("{e}"));
    assert_eq!(
        as_it_is.seeds,
        ["192.168.1.100:7000"],
        "as the documents of 2017"
    );
    let keys = keys::<Partial>();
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
    let all = load(Partial::default(), &[], &lines.join("\n")).unwrap_or_else(|e| panic!("{e}"));
    let usual = load(Partial::default(), &[], "seed: s:1").unwrap_or_else(|e| panic!("{e}"));
    // What has a default is shown with it.
    assert_eq!(all.data_dir, usual.data_dir);
    assert_eq!(all.join_token_file, usual.join_token_file);
    assert_eq!(all.gossip_listen, usual.gossip_listen);
    assert_eq!(all.api_listen, usual.api_listen);
    assert_eq!(all.gateway, usual.gateway);
    assert_eq!(all.sample_period, usual.sample_period);
    assert_eq!(all.shutdown_grace, usual.shutdown_grace);
    assert_eq!(all.retry_max, usual.retry_max);
    assert_eq!(all.log_format, usual.log_format);
    assert_eq!(all.log_level, usual.log_level);
}

#[test]
fn a_join_token_in_the_settings_file_is_refused_and_not_repeated() {
    let text = refusal(&[], "join_token: very-secret");
    assert!(
        text.contains("join_token_file") && !text.contains("very-secret"),
        "{text}"
    );
}

#[test]
fn values_that_cannot_hold_say_what_to_write() {
    let text = refusal(
        &[],
        "seed: 'manager-1:http'\nsample_period_s: 7\nlog_level: loud",
    );
    let told: Vec<&str> = text.lines().collect();
    for (key, says) in [
        ("seed", "not a port"),
        ("sample_period_s", "divide a minute"),
        ("log_level", "error, warn"),
    ] {
        let found = told.iter().find(|line| line.starts_with(key));
        assert!(found.is_some_and(|it| it.contains(says)), "{key}: {text}");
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
        assert_eq!(labels(Partial::default(), &[], file), expected, "{file}");
    }
    assert!(labels(Partial::default(), &[], "labels:").is_empty());
    let (env, file) = ([("KRAKEND_NODE_LABELS", "a=env, b=2")], "labels: {c: file}");
    assert_eq!(labels(Partial::default(), &env, file), ["a=env", "b=2"]);
    let flags = Partial {
        labels: Some(vec!["a=flag".into()]),
        ..Partial::default()
    };
    assert_eq!(labels(flags, &env, file), ["a=flag"]);
}

#[test]
fn a_label_beyond_the_bounds_is_refused_by_its_name() {
    let many = |count| (1..=count).map(|n| format!("k{n}=v,")).collect::<String>();
    let most = format!("labels: {}{1}={1}", many(31), "x".repeat(63));
    assert!(load(Partial::default(), &[], &most).is_ok());
    let long = "x".repeat(64);
    for (written, names, says) in [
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
        let text = refusal(&[], &format!("labels: {written}"));
        let tells = ["labels", names, says].iter().all(|it| text.contains(it));
        assert!(tells, "{written}: {text}");
    }
}
