//! The configurations for the comparison: adapts real-world documents, and generates random ones.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Map, Value, json};

use crate::gateways::BACKEND;
use crate::{options, tokens};

/// Returns a copy of a real-world configuration in which every URL that it would call points at the recording backend.
pub fn with_mock_backend(document: &Value) -> Value {
    let mut document = document.clone();
    rewrite_urls(&mut document, "");
    document
}

/// Removes the settings that open ports, call other services or need files, but do not affect responses.
pub fn without_exporters(mut document: Value) -> Value {
    if let Some(service) = document.as_object_mut() {
        for key in ["port", "tls", "plugin"] {
            service.remove(key);
        }
        if let Some(Value::Object(extra)) = service.get_mut("extra_config") {
            extra.retain(|namespace, _| !namespace.starts_with("telemetry/"));
        }
    }
    document
}

/// Removes the features that the document's KrakenD or the test machine does not support.
pub fn for_reference(mut document: Value) -> Value {
    // Service discovery goes, because the host names have no DNS records.
    let mut names = vec!["auth/api-keys", "sd"];
    if document["version"] != 4 {
        names.extend(["modifier/martian", "validation/cel"]);
    }
    remove_members(&mut document, &names);
    document
}

fn remove_members(value: &mut Value, names: &[&str]) {
    match value {
        Value::Array(items) => {
            for item in items {
                remove_members(item, names);
            }
        }
        Value::Object(members) => {
            members.retain(|name, _| !names.contains(&name.as_str()));
            for member in members.values_mut() {
                remove_members(member, names);
            }
        }
        _ => {}
    }
}

fn rewrite_urls(value: &mut Value, key: &str) {
    match value {
        Value::String(text) => {
            let url = text.strip_prefix("http://");
            let url = url.or_else(|| text.strip_prefix("https://"));
            if key == "host" {
                *text = BACKEND.to_owned();
            } else if let Some(rest) = url.filter(|_| key != "allow_origins") {
                let path = rest.find('/').map_or("", |index| &rest[index..]);
                *text = format!("{BACKEND}{path}");
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| rewrite_urls(item, key)),
        Value::Object(members) => {
            // Drop the Lua modifiers that load script files, because those files are not available.
            members.retain(|_, value| value.get("sources").is_none());
            if members.contains_key("jwk_url") || members.contains_key("jwk_local_path") {
                tokens::use_mock_keys(members);
            }
            for (key, value) in members {
                rewrite_urls(value, key);
            }
        }
        _ => {}
    }
}

/// Collects the field names that the document's backends select from their responses.
pub fn field_names(document: &Value) -> Vec<String> {
    fn collect(value: &Value, key: &str, field_names: &mut Vec<String>) {
        let holds_field_names = ["allow", "deny", "target", "mapping", "args"].contains(&key);
        match value {
            Value::String(text) if holds_field_names => {
                field_names.extend(text.split('.').map(str::to_owned));
            }
            Value::Array(items) => items
                .iter()
                .for_each(|item| collect(item, key, field_names)),
            Value::Object(members) => {
                for (name, value) in members {
                    if key == "mapping" {
                        field_names.extend(name.split('.').map(str::to_owned));
                    }
                    collect(value, name, field_names);
                }
            }
            _ => {}
        }
    }
    let mut field_names = ["id", "name", "a", "b"].map(str::to_owned).to_vec();
    collect(document, "", &mut field_names);
    field_names.retain(|word| !word.is_empty() && word != "*");
    field_names.sort();
    field_names.dedup();
    field_names.truncate(16);
    field_names
}

/// Generates a random configuration from a seed.
pub fn generate(seed: u64, version: u8) -> Value {
    let rng = &mut StdRng::seed_from_u64(seed);
    let endpoints: Vec<_> = (0..12).map(|number| endpoint(rng, number)).collect();
    let mut service =
        json!({"version": version, "host": [BACKEND], "timeout": "5s", "endpoints": endpoints});
    if rng.random_bool(0.3) {
        service["cache_ttl"] = json!("90s");
    }
    if rng.random_bool(0.2) {
        service["output_encoding"] = json!(["string", "yaml", "json"].choose(rng));
    }
    service["extra_config"] = extra(rng, options::SERVICE, 0.5);
    if version == 4 {
        for endpoint in service["endpoints"].as_array_mut().unwrap() {
            add_version_4_options(rng, endpoint);
        }
    }
    service
}

fn add_version_4_options(rng: &mut StdRng, endpoint: &mut Value) {
    let extra = endpoint["extra_config"].as_object_mut().unwrap();
    add_random_options(rng, options::ENDPOINT_OF_VERSION_4, 0.15, extra);
    for backend in endpoint["backend"].as_array_mut().unwrap() {
        let extra = backend["extra_config"].as_object_mut().unwrap();
        add_random_options(rng, options::BACKEND_OF_VERSION_4, 0.15, extra);
    }
}

fn endpoint(rng: &mut StdRng, number: usize) -> Value {
    let path = ["", "/{id}", "/{id}/parts", "/{id}/{name}", "/x/{id}"].choose(rng);
    let path = path.copied().unwrap_or_default();
    let method = *["GET", "GET", "GET", "POST", "PUT", "PATCH", "DELETE"]
        .choose(rng)
        .unwrap();
    let encodings = [
        "",
        "json",
        "json",
        "json",
        "no-op",
        "no-op",
        "json-collection",
        "string",
        "negotiate",
        "xml",
        "yaml",
    ];
    let encoding = *encodings.choose(rng).unwrap();
    let backends = match encoding {
        "no-op" => 1,
        _ => *[1, 1, 1, 2, 3].choose(rng).unwrap(),
    };
    let mut backends: Vec<_> = (0..backends)
        .map(|index| backend(rng, path, index, encoding == "no-op"))
        .collect();
    let is_chained = backends.len() > 1 && rng.random_bool(0.25);
    if is_chained {
        chain_backends(rng, &mut backends);
    }
    let mut endpoint =
        json!({"endpoint": format!("/e{number}{path}"), "method": method, "backend": backends});
    let members = endpoint.as_object_mut().unwrap();
    if !encoding.is_empty() {
        members.insert("output_encoding".to_owned(), json!(encoding));
    }
    add_random_options(rng, options::ENDPOINT_KEYS, 0.4, members);
    add_random_options(rng, options::RARE_ENDPOINT_KEYS, 0.05, members);
    if members.contains_key("timeout") {
        for backend in members["backend"].as_array_mut().unwrap() {
            let pattern = backend["url_pattern"].as_str().unwrap();
            backend["url_pattern"] = json!(pattern.replacen('/', "/slow", 1));
        }
    }
    endpoint["extra_config"] = extra(rng, options::ENDPOINT, 0.1);
    if is_chained {
        let propagated: Value = serde_json::from_str(options::PROPAGATED_PARAMS).unwrap();
        let options = &mut endpoint["extra_config"]["proxy"];
        options["sequential"] = json!(true);
        if rng.random_bool(0.3) {
            options["sequential_propagated_params"] = propagated;
        }
    }
    endpoint
}

/// Makes the URLs of later backends refer to fields of the first backend's response.
fn chain_backends(rng: &mut StdRng, backends: &mut [Value]) {
    for backend in &mut backends[1..] {
        let pattern = backend["url_pattern"].as_str().unwrap();
        let pattern = pattern.split('?').next().unwrap();
        let suffix = options::CHAINED_URL_SUFFIXES.choose(rng).unwrap();
        backend["url_pattern"] = json!(format!("{pattern}{suffix}"));
    }
}

fn backend(rng: &mut StdRng, path: &str, index: usize, is_no_op: bool) -> Value {
    let query = ["", "", "", "?fixed=1", "?b=%20x&a=1"].choose(rng).unwrap();
    let mut backend = json!({"url_pattern": format!("/b{index}{path}{query}")});
    let members = backend.as_object_mut().unwrap();
    if !is_no_op {
        add_random_options(rng, options::BACKEND_KEYS, 0.12, members);
    }
    add_random_options(rng, options::ANY_BACKEND_KEYS, 0.12, members);
    if let Some(encoding @ ("xml" | "rss")) = members.get("encoding").and_then(Value::as_str) {
        let pattern = format!("/{encoding}{index}{path}{query}");
        members.insert("url_pattern".to_owned(), json!(pattern));
    }
    backend["extra_config"] = extra(rng, options::BACKEND, 0.06);
    backend
}

fn add_random_options(
    rng: &mut StdRng,
    table: options::OptionTable,
    probability: f64,
    into: &mut Map<String, Value>,
) {
    for (name, values) in table {
        if rng.random_bool(probability) {
            let value = values.choose(rng).unwrap();
            let value =
                serde_json::from_str(value).unwrap_or_else(|error| panic!("{value}: {error}"));
            into.insert((*name).to_owned(), value);
        }
    }
}

fn extra(rng: &mut StdRng, table: options::OptionTable, probability: f64) -> Value {
    let mut extra = Map::new();
    add_random_options(rng, table, probability, &mut extra);
    Value::Object(extra)
}
