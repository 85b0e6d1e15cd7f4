//! Finds the file paths in a configuration. Go plugins are excluded, because they belong to the machine's KrakenD installation.

use krakend_document::{NamespaceSpec, TLS_FILE_OPTIONS};
use serde_json::Value;

/// The configuration directory in KrakenD's container images.
pub(crate) const IMAGE_CONFIG_DIR: &str = "/etc/krakend/";

/// A callback that receives a file path, which it may change, and the key that holds the path.
type PathVisitor<'v> = &'v mut dyn FnMut(&mut String, &str);

/// Visits every file path. The checksums of Lua scripts are keyed by path, so they are re-keyed when a path changes.
pub fn for_each_file(level: &mut Value, visit: PathVisitor<'_>) {
    match level {
        Value::Array(levels) => levels.iter_mut().for_each(|it| for_each_file(it, visit)),
        Value::Object(members) => {
            // KrakenD matches these keys case-insensitively.
            for (key, member) in members {
                match key.to_ascii_lowercase().as_str() {
                    "endpoints" | "async_agent" | "backend" => for_each_file(member, visit),
                    "tls" | "client_tls" => visit_section(TLS_FILE_OPTIONS, member, visit),
                    "extra_config" => visit_namespaces(member, visit),
                    _ => {}
                }
            }
        }
        _ => {}
    }
}

fn visit_namespaces(extra: &mut Value, visit: PathVisitor<'_>) {
    for part in extra.as_array_mut().into_iter().flatten() {
        visit_namespaces(part, visit);
    }
    for (name, options) in extra.as_object_mut().into_iter().flatten() {
        let keys = NamespaceSpec::find(name).map_or(&[][..], |spec| spec.file_options);
        visit_section(keys, options, visit);
    }
}

fn visit_section(keys: &[&str], section: &mut Value, visit: PathVisitor<'_>) {
    if keys.is_empty() || section["disabled"] == true {
        return;
    }
    let mut moved = Vec::new();
    visit_nested(section, "", keys, &mut |path, key| {
        let old_path = path.clone();
        visit(path, key);
        moved.push((old_path, path.clone()));
    });
    if let Some(sums) = section.get_mut("md5").and_then(Value::as_object_mut) {
        for (old_path, path) in moved {
            if let Some(sum) = sums.shift_remove(&old_path) {
                sums.insert(path, sum);
            }
        }
    }
}

fn visit_nested(value: &mut Value, key: &str, keys: &[&str], visit: PathVisitor<'_>) {
    match value {
        // Skip paths with a template action, because only KrakenD knows how they render.
        Value::String(path) if keys.contains(&key) && !path.is_empty() && !path.contains("{{") => {
            visit(path, key);
        }
        Value::Array(items) => items
            .iter_mut()
            .for_each(|it| visit_nested(it, key, keys, visit)),
        Value::Object(members) => {
            for (key, member) in members {
                visit_nested(member, &key.to_ascii_lowercase(), keys, visit);
            }
        }
        _ => {}
    }
}

/// Normalises `path` relative to the bundle's directory. Returns `None` if it escapes that directory.
pub fn bundle_relative_path(path: &str) -> Option<String> {
    let path = path.strip_prefix(IMAGE_CONFIG_DIR).unwrap_or(path);
    let parts = path.split('/').filter(|it| !matches!(*it, "" | "."));
    let parts: Vec<_> = parts.collect();
    let is_inside = !path.starts_with('/') && !parts.is_empty() && !parts.contains(&"..");
    (is_inside && !path.contains('\0')).then(|| parts.join("/"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn files_are_found_at_every_level_and_only_where_a_gateway_reads_them() {
        let lua = "github.com/devopsfaith/krakend-lua/router";
        let mut root = json!({
            "client_tls": {"ca_certs": ["a.pem"], "client_certs": [{"certificate": "b.pem", "private_key": ""}]},
            "extra_config": {lua: {"sources": ["c.lua", "{{ env \"X\" }}"], "md5": {"c.lua": "sum"}}},
            "Endpoints": [{
                "extra_config": {
                    "auth/validator": {"jwk_local_path": "d.json"},
                    "proxy": {"static": {"data": {"sources": ["no file"]}}},
                },
                "backend": [{"extra_config": [{"backend/graphql": {"Query_Path": "e.graphql"}}]}],
            }],
            "tls": {"keys": [{"public_key": "f.pem"}]},
            "plugin": {"folder": "plugins"},
        });
        let mut found = Vec::new();
        for_each_file(&mut root, &mut |path, _| {
            found.push(path.clone());
            path.insert_str(0, "/there/");
        });
        assert_eq!(
            found,
            ["a.pem", "b.pem", "c.lua", "d.json", "e.graphql", "f.pem"]
        );
        assert_eq!(
            root["extra_config"][lua]["md5"],
            json!({"/there/c.lua": "sum"})
        );
    }

    #[test]
    fn a_path_is_inside_when_it_is_relative_or_where_images_mount_the_directory() {
        for path in ["lua/a.lua", "./lua//a.lua", "/etc/krakend/lua/a.lua"] {
            assert_eq!(bundle_relative_path(path).as_deref(), Some("lua/a.lua"));
        }
        for path in [
            "/etc/ssl/a.pem",
            "../a.lua",
            "lua/../../a",
            "/etc/krakend//etc/passwd",
            ".",
        ] {
            assert_eq!(bundle_relative_path(path), None, "{path}");
        }
    }
}
