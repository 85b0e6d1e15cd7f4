//! Enforces the layering and the forbidden dependencies that `server/ARCHITECTURE.md` describes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn rust_files(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let path = entry.path();
        let name = entry.file_name();
        if path.is_dir() && name != "target" && name != "dist" {
            rust_files(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

fn sources(folder: &str) -> Vec<(PathBuf, String)> {
    let mut files = Vec::new();
    rust_files(&root().join(folder), &mut files);
    assert!(!files.is_empty(), "no sources in {folder}");
    let read = |path: PathBuf| (path.clone(), fs::read_to_string(path).expect("readable"));
    files.into_iter().map(read).collect()
}

/// The folders of the crates in each layer, lowest first.
const LAYERS: [&[&str]; 8] = [
    &[
        "server/config/routing",
        "server/support/format",
        "server/support/forwarded",
        "server/support/usage",
    ],
    &[
        "server/domain",
        "server/api",
        "server/handbook",
        "server/limiter",
        "server/config/document",
        "server/config/template",
        "server/support/allocator",
        "server/support/backup",
        "server/support/log",
        "server/support/settings",
        "server/support/system",
        "server/tools/test-ports",
        "server/tools/test-tools",
        "web/build",
    ],
    &[
        "proto",
        "server/alerting",
        "server/storage",
        "server/gossip",
        "server/config/redact",
        "server/support/connect",
        "server/tools/limiter-bench",
    ],
    &["server/raft", "server/gateway", "server/config/bundle"],
    &[
        "server/node",
        "server/cli",
        "server/teams",
        "jepsen-like-tests/scenario",
    ],
    &["server/publishing"],
    &["server/tools/judge-bench"],
    &[
        "server/manager",
        "server/ctl",
        "server/raft/tests",
        "server/tools/bench",
        "server/tools/change-sim",
        "server/tools/edit-bench",
        "server/tools/incident-bench",
        "server/tools/fuzz",
        "web",
        "jepsen-like-tests",
        "deploy/xtask",
    ],
];

fn manifest(folder: &str) -> String {
    fs::read_to_string(root().join(folder).join("Cargo.toml")).expect("a manifest")
}

/// Maps each crate's folder to the names of its dependencies, excluding dev-dependencies.
fn dependencies() -> BTreeMap<&'static str, Vec<String>> {
    let read = |folder| {
        let text = manifest(folder);
        let mut names = Vec::new();
        let mut in_dependencies = false;
        for line in text.lines() {
            if line.starts_with('[') {
                in_dependencies =
                    line.contains("dependencies]") && !line.contains("dev-dependencies");
            } else if in_dependencies {
                let name = line.split(['.', ' ', '=']).next().unwrap_or_default();
                names.push(name.to_owned());
            }
        }
        (folder, names)
    };
    LAYERS.concat().into_iter().map(read).collect()
}

#[test]
fn a_crate_depends_on_lower_layers_only() {
    let all = dependencies();
    let mut lower_manifests = String::new();
    for layer in LAYERS {
        for folder in layer {
            for name in all[folder]
                .iter()
                .filter(|name| name.starts_with("krakend-"))
            {
                let is_lower = lower_manifests.contains(&format!("name = {name:?}"));
                assert!(is_lower, "{folder} depends on {name}");
            }
        }
        lower_manifests.extend(layer.iter().copied().map(manifest));
    }
}

#[test]
fn dashboard_and_command_line_see_the_api_only_and_the_black_box_sees_nothing() {
    let all = dependencies();
    let internal_dependencies = |folder: &str| -> Vec<String> {
        let mut names = all[folder].clone();
        names.retain(|name| name.starts_with("krakend-"));
        names.sort();
        names.dedup();
        names
    };
    assert_eq!(
        internal_dependencies("web"),
        ["krakend-api", "krakend-format"]
    );
    assert_eq!(
        internal_dependencies("jepsen-like-tests"),
        ["krakend-scenario"]
    );
    assert_eq!(
        internal_dependencies("jepsen-like-tests/scenario"),
        ["krakend-test-ports", "krakend-test-tools"]
    );
    assert!(internal_dependencies("server/tools/test-ports").is_empty());
    assert!(internal_dependencies("web/build").is_empty());
    assert_eq!(internal_dependencies("deploy/xtask"), ["krakend-web-build"]);
    let helpers = [
        "api", "backup", "bundle", "connect", "document", "format", "log", "redact", "routing",
        "settings",
    ];
    assert_eq!(
        internal_dependencies("server/cli"),
        helpers.map(|it| format!("krakend-{it}"))
    );
    assert_eq!(
        internal_dependencies("server/ctl"),
        ["krakend-cli", "krakend-log"]
    );
    assert_eq!(
        internal_dependencies("server/support/connect"),
        ["krakend-settings"]
    );
}

#[test]
fn gossip_storage_and_gateway_know_nothing_of_the_cluster() {
    let all = dependencies();
    for folder in ["server/gossip", "server/storage", "server/gateway"] {
        let helpers = [
            "krakend-backup",
            "krakend-connect",
            "krakend-document",
            "krakend-forwarded",
            "krakend-limiter",
            "krakend-log",
            "krakend-redact",
            "krakend-routing",
            "krakend-system",
            "krakend-template",
            "krakend-usage",
        ];
        let mut names = all[folder]
            .iter()
            .filter(|name| !helpers.contains(&name.as_str()));
        let has_internal_dependency = names.any(|name| name.starts_with("krakend-"));
        assert!(
            !has_internal_dependency,
            "{folder} depends on one of our crates"
        );
    }
}

#[test]
fn each_raft_or_storage_engine_is_a_dependency_of_one_crate_only() {
    for (folder, names) in dependencies() {
        for (engine, owner) in [
            ("openraft", "server/raft"),
            ("sled", "server/storage"),
            ("raft-log", "server/storage"),
        ] {
            let is_dependency = names.iter().any(|name| name == engine);
            assert!(
                !is_dependency || folder == owner,
                "{folder} depends on {engine}"
            );
        }
    }
}

#[test]
fn domain_and_alerting_read_no_clock_no_randomness_and_do_no_io() {
    let forbidden = [
        "SystemTime",
        "Instant::now",
        "new_v4",
        "rand::",
        "std::fs",
        "std::net",
        "tokio",
        "HashMap",
    ];
    let folders = ["server/domain/src", "server/alerting/src"];
    for (path, text) in folders.into_iter().flat_map(sources) {
        let code = text
            .lines()
            .filter(|line| !line.trim_start().starts_with("//"));
        for line in code {
            for pattern in forbidden {
                assert!(
                    !line.contains(pattern),
                    "{} names {pattern}: {line}",
                    path.display()
                );
            }
        }
    }
}

/// Product code may compare the feature level only with the previous release's and later ones.
#[test]
fn only_the_replay_of_old_logs_names_an_earlier_feature_level() {
    for (path, text) in sources("server") {
        let path = path.to_string_lossy();
        if ["/state/legacy/", "test", "/tools/"]
            .iter()
            .any(|part| path.contains(part))
        {
            continue;
        }
        let product = text
            .split("#[cfg(test)]\nmod tests {")
            .next()
            .unwrap_or_default();
        for line in product
            .lines()
            .map(str::trim)
            .filter(|line| !line.starts_with("//"))
        {
            let is_about_levels = ["feature_level", "_LEVEL: u32", ".level "]
                .iter()
                .any(|name| line.contains(name));
            let mut numbers = line.split(|c: char| !c.is_ascii_alphanumeric());
            let names_old_level = numbers.any(|word| ["10", "11", "12", "13"].contains(&word));
            assert!(!(is_about_levels && names_old_level), "{path}: {line}");
        }
    }
}

#[test]
fn no_source_file_is_longer_than_500_lines() {
    for folder in ["server", "proto", "web", "jepsen-like-tests", "deploy"] {
        for (path, text) in sources(folder) {
            let lines = text.lines().count();
            assert!(lines <= 500, "{} has {lines} lines", path.display());
        }
    }
}

/// The first segment of each path that follows `root`, as in `crate::a::b` or `crate::{a::{b, c}, d}`.
fn first_segments_after<'a>(root: &str, code: &'a str) -> Vec<&'a str> {
    let identifier = |text: &'a str| {
        text.trim_start()
            .split(|c: char| !c.is_alphanumeric() && c != '_')
            .next()
    };
    let mut names = Vec::new();
    for rest in code.split(root).skip(1) {
        names.extend(identifier(rest));
        let mut depth = 0;
        for (offset, character) in rest.char_indices() {
            depth += i32::from(character == '{') - i32::from(character == '}');
            match (depth, character) {
                (0, _) => break,
                (1, '{' | ',') => names.extend(identifier(&rest[offset + 1..])),
                _ => {}
            }
        }
    }
    names
}

/// The top-level modules that each top-level module of a crate imports.
fn module_imports(folder: &str) -> BTreeMap<String, BTreeSet<String>> {
    let src = root().join(folder);
    let mut imports = BTreeMap::<String, BTreeSet<String>>::new();
    for (path, text) in sources(folder) {
        let file = path.strip_prefix(&src).expect("inside").with_extension("");
        let parts: Vec<_> = file
            .iter()
            .filter(|it| *it != "mod")
            .map(|it| it.to_string_lossy())
            .collect();
        // Tests are exempt, because they may assemble a whole program.
        if parts.iter().any(|part| part.ends_with("tests")) {
            continue;
        }
        let code = text.split("mod tests {").next().unwrap_or_default();
        let mut names = first_segments_after("crate::", code);
        names.extend(first_segments_after(&"super::".repeat(parts.len()), code));
        let others = names.into_iter().filter(|name| *name != parts[0]);
        imports
            .entry(parts[0].to_string())
            .or_default()
            .extend(others.map(Into::into));
    }
    imports
}

#[test]
fn a_module_of_the_gateway_imports_lower_layers_only() {
    let lowest_first = [
        "base",
        "config",
        "protocol",
        "access",
        "monitoring",
        "upstream",
        "exchange",
        "features",
        "check",
        "server",
        "engine",
        "parsers",
        "lib",
    ];
    let layer_of = |module: &str| lowest_first.iter().position(|name| *name == module);
    let imports = module_imports("server/gateway/src");
    assert!(imports["engine"].contains("upstream"));
    for (module, imported) in imports {
        let layer = layer_of(&module).unwrap_or_else(|| panic!("{module} is in no layer"));
        for name in imported {
            let is_lower = layer_of(&name).is_some_and(|other| other < layer);
            assert!(is_lower, "{module} imports {name}");
        }
    }
}

#[test]
fn the_managers_modules_have_no_import_cycle() {
    let mut imports = module_imports("server/manager/src");
    assert!(imports["app"].contains("http") && imports["http"].contains("nodes"));
    // Repeatedly remove the modules that import none of the remaining ones. If a round removes nothing, there is a cycle.
    while !imports.is_empty() {
        let remaining: BTreeSet<_> = imports.keys().cloned().collect();
        imports.retain(|_, names| {
            names.retain(|name| remaining.contains(name));
            !names.is_empty()
        });
        assert!(
            imports.len() < remaining.len(),
            "a circle is among {imports:#?}"
        );
    }
}
