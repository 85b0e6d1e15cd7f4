//! Fuzzes configuration documents in JSON, YAML and TOML, and the routes that they define.

use krakend_document::ConfigFormat;
use krakend_gateway::{CheckStrictness, check, parse, route_table};

use crate::FuzzTarget;

pub const CONFIGURATION: FuzzTarget = FuzzTarget {
    name: "configuration",
    check: check_document,
    seeds: &[
        br#"{"version":3,"timeout":"1.5s","host":["h:80"],"extra_config":{"router":{"auto_options":true,"trusted_proxies":["10.0.0.0/8"]},"security/cors":{"allow_origins":["http://*.a"]}},"endpoints":[{"endpoint":"/a/{id}/*","backend":[{"url_pattern":"/{id}?q={JWT.sub}","allow":["a.b"]}],"extra_config":{"qos/ratelimit/router":{"client_max_rate":1,"every":"1m"}}},{"endpoint":"/__catchall","backend":[{}]}]}"#,
        br#"{"version":"4","endpoints":[{"endpoint":"/a","method":"POST","extra_config":{"auth/validator":{"alg":"RS256","jwk_url":"https://h/k"},"validation/cel":[{"check_expr":"req_method == 'POST'"}],"validation/json-schema":{"pattern":"^a+$"},"modifier/lua-proxy":{"pre":"x = 1"},"proxy":{"flatmap_filter":[{"type":"move","args":["a.*.b","c"]}]}},"backend":[{"host":["http://h:80"],"extra_config":{"krakend-node/failover":{"ejection_time":"1s"},"modifier/martian":{"header.Modifier":{"name":"a","value":"b"}}}}]}]}"#,
        b"version: 3\nx-a: &a {url_pattern: /}\nendpoints:\n- endpoint: /a\n  backend: [*a, {<<: *a, host: h}]\n",
        b"version = 3\n[[endpoints]]\nendpoint = \"/a\"\nbackend = [{ host = [\"h\"] }]\n",
    ],
};

fn check_document(input: &[u8]) {
    check_json(input);
    let Ok(text) = str::from_utf8(input) else {
        return;
    };
    for format in ["a.yaml", "a.toml"].map(ConfigFormat::from_path) {
        if let Ok(json) = format.to_json(text.to_owned()) {
            check_json(json.as_bytes());
        }
    }
}

fn check_json(document: &[u8]) {
    let lines = 1 + document
        .iter()
        .filter(|it| matches!(it, b'\n' | b'\r'))
        .count();
    let findings = check(document, CheckStrictness::Lenient).findings;
    assert!(
        findings
            .iter()
            .all(|it| (1..=lines).contains(&it.line) && !it.message.is_empty())
    );
    match parse(document, CheckStrictness::Strict) {
        Ok((config, _)) => {
            let routes = route_table(&config);
            for endpoint in &config.endpoints {
                routes.endpoint_of(&endpoint.method, &endpoint.endpoint);
            }
        }
        Err(report) => assert!(report.has_errors()),
    }
}
