//! Protections whose effect depends on the gateways, or on what the document says about proxies.

use serde_json::{Value, json};

use crate::check::{CheckStrictness, parse, protection_gaps};
use crate::config::{ServingGateways, node_members};

fn document(service: &Value, endpoint: &Value) -> Value {
    let backends = json!([{"url_pattern": "/a"}, {"url_pattern": "/b"}]);
    let mut endpoint = endpoint.clone();
    endpoint["endpoint"] = "/a".into();
    if endpoint["backend"].is_null() {
        endpoint["backend"] = backends;
    }
    json!({"version": 3, "host": ["http://b"], "cache_ttl": "60s", "extra_config": service, "endpoints": [endpoint]})
}

fn with_extra(extra: &Value) -> Value {
    document(&json!({}), &json!({"extra_config": extra}))
}

fn count_gaps(document: &Value, gateways: ServingGateways) -> usize {
    protection_gaps(document.to_string().as_bytes(), gateways).len()
}

fn krakend(release: &str) -> ServingGateways {
    let mut gateways = ServingGateways::default();
    gateways.add_krakend(release, release.ends_with("-ee"));
    gateways
}

#[test]
fn a_gap_is_reported_for_the_gateways_that_have_it() {
    let limit = json!({"max_rate": 5});
    let signer = json!({"alg": "HS256", "kid": "k", "keys_to_sign": ["t"], "jwk_url": "https://k"});
    let otlp = json!({"exporters": {"otlp": [{"name": "a", "host": "https://c"}]}});
    let service = |extra: Value| document(&extra, &json!({}));
    let backend = |backend: Value| {
        let extra = json!({"proxy": {"sequential": true}});
        document(
            &json!({}),
            &json!({"extra_config": extra, "backend": [{"url_pattern": "/me"}, backend]}),
        )
    };
    let rule = |source: &str| {
        let extra = json!({"validation/cel": [{"check_expr": source}]});
        document(
            &json!({}),
            &json!({"extra_config": extra, "backend": [{"url_pattern": "/"}]}),
        )
    };
    // On the embedded gateway, KrakenD Enterprise 3, KrakenD CE 3 and KrakenD CE 2.
    let all = [1, 1, 1, 1];
    let any_krakend = [0, 1, 1, 1];
    let community = [0, 0, 1, 1];
    let old = [0, 0, 0, 1];
    for (document, expected) in [
        (
            with_extra(&json!({"security/http": {"allowed_hosts": ["a.test"]}})),
            all,
        ),
        (
            with_extra(&json!({"security/http": {"frame_deny": true}})),
            [0; 4],
        ),
        (rule("req_headers['X-Plan'] != 'free'"), all),
        (rule("req_headers['User-Agent'][0] == '${KEY}'"), all),
        (rule("resp_data.level != 3"), any_krakend),
        (rule("req_method =="), all),
        (rule("!('X-Debug' in req_headers)"), all),
        (rule("!('admin' in req_querystring)"), all),
        (rule("!has(req_params.User)"), all),
        (rule("resp_metadata_status != 500"), all),
        (
            backend(json!({"url_pattern": "/", "is_collection": true, "deny": ["ssn"]})),
            all,
        ),
        (rule("'User-Agent' in req_headers"), [0; 4]),
        (
            backend(json!({"url_pattern": "/", "deny": ["items[].ssn"]})),
            all,
        ),
        (
            backend(json!({"url_pattern": "/", "extra_config": {"deny": ["ssn"]}})),
            all,
        ),
        (
            backend(
                json!({"url_pattern": "/", "extra_config": {"proxy": {"escape_url_param": true}}}),
            ),
            all,
        ),
        (
            with_extra(&json!({"flatmap_filter": [{"type": "del", "args": ["ssn"]}]})),
            all,
        ),
        (
            with_extra(&json!({"modifier/lua-endpoint": {"post": "hide()"}})),
            all,
        ),
        (
            document(
                &json!({"router": {"trusted_proxies": ["0.0.0.0/0"]}}),
                &json!({"extra_config": {"qos/ratelimit/router": {"client_max_rate": 1, "strategy": "ip"}}}),
            ),
            all,
        ),
        (
            backend(json!({"url_pattern": "/", "group": "user", "deny": ["user.hash"]})),
            all,
        ),
        (
            service(json!({"auth/api-keys": {"keys": [{"key": "k", "roles": ["a"]}]}})),
            all,
        ),
        (
            with_extra(&json!({"proxy": {"flatmap_filter": [{"type": "del", "args": ["a"]}]}})),
            any_krakend,
        ),
        (
            with_extra(&json!({"modifier/lua-proxy": {"post": "print(1)"}})),
            any_krakend,
        ),
        (
            with_extra(&json!({"validation/cel": [{"check_expr": "resp_completed"}]})),
            any_krakend,
        ),
        (
            with_extra(&json!({"auth/signer": signer, "qos/ratelimit/router": limit})),
            any_krakend,
        ),
        (
            service(json!({"telemetry/opentelemetry": otlp})),
            any_krakend,
        ),
        (service(json!({"qos/ratelimit/service": limit})), community),
        (service(json!({"router": {"max_payload": 10}})), community),
        (
            with_extra(&json!({"proxy": {"max_payload": 10}})),
            community,
        ),
        (with_extra(&json!({"auth/api-keys": {}})), community),
        (backend(json!({"url_pattern": "/{resp0_id}"})), old),
        (backend(json!({"url_pattern": "/?id={resp0_id}"})), [0; 4]),
        (
            backend(
                json!({"url_pattern": "/", "extra_config": {"proxy": {"escape_url_params": true}}}),
            ),
            old,
        ),
    ] {
        let gateways = [
            ServingGateways::default(),
            krakend("3.0.8-ee"),
            krakend("3.0.8"),
            krakend("2.13.8"),
        ];
        let counts = gateways.map(|gateways| count_gaps(&document, gateways));
        assert_eq!(counts, expected, "{document}");
    }
}

#[test]
fn a_limit_or_filter_by_address_needs_a_statement_about_proxies() {
    let limit = |strategy, key| json!({"client_max_rate": 3, "client_capacity": 3, "strategy": strategy, "key": key});
    let tier = json!({"tier_value_as": "*", "ratelimit": limit("ip", "")});
    let filter = json!({"CIDR": ["192.0.2.0/24"]});
    // With no statement, with no forwarded headers, and with a list of proxies.
    for (extra, expected) in [
        (json!({"qos/ratelimit/router": limit("ip", "")}), [1, 0, 0]),
        (
            json!({"qos/ratelimit/router/redis": limit("", "")}),
            [1, 0, 0],
        ),
        (
            json!({"qos/ratelimit/tiered": {"tier_key": "X-Plan", "tiers": [tier]}}),
            [1, 0, 0],
        ),
        (json!({"krakend-node/ip-filter": filter}), [1, 0, 0]),
        (
            json!({"qos/ratelimit/router": limit("ip", "X-Real-Ip")}),
            [1, 1, 0],
        ),
        (
            json!({"qos/ratelimit/router": limit("header", "X-Forwarded-For")}),
            [1, 1, 1],
        ),
        (
            json!({"qos/ratelimit/router": limit("header", "X-Tenant")}),
            [0, 0, 0],
        ),
    ] {
        let routers = [
            json!({"trusted_proxies": []}),
            json!({"forwarded_by_client_ip": false}),
            json!({"trusted_proxies": ["10.0.0.0/8"]}),
        ];
        let counts = routers.map(|router| {
            let document = document(&json!({"router": router}), &json!({"extra_config": extra}));
            count_gaps(&document, ServingGateways::default())
        });
        assert_eq!(counts, expected, "{extra}");

        let mut on_node = with_extra(&extra);
        let configured = ServingGateways {
            all_name_proxies: true,
            ..ServingGateways::default()
        };
        assert_eq!(count_gaps(&on_node, configured), expected[2], "{extra}");
        on_node[node_members::TRUSTED_PROXIES] = json!([]);
        assert_eq!(
            count_gaps(&on_node, ServingGateways::default()),
            expected[2],
            "{extra}"
        );
    }
}

#[test]
fn a_tier_that_the_client_chooses_needs_one_for_all_others() {
    for (kind, expected) in [("literal", 1), ("*", 0)] {
        let tier =
            json!({"tier_value": "gold", "tier_value_as": kind, "ratelimit": {"max_rate": 5}});
        let document =
            with_extra(&json!({"qos/ratelimit/tiered": {"tier_key": "X-Plan", "tiers": [tier]}}));
        assert_eq!(count_gaps(&document, ServingGateways::default()), expected);
    }
}

#[test]
fn a_response_behind_any_access_check_is_private() {
    let validator = json!({"auth/validator": {"alg": "RS256", "jwk_url": "https://k"}});
    let allowed = json!({"krakend-node/ip-filter": {"allow": true, "CIDR": ["10.0.0.0/8"]}});
    let rule = json!({"validation/cel": [{"check_expr": "'X-Key' in req_headers"}]});
    let key_cache = json!({"auth/validator": {"shared_cache_duration": 60}});
    for (document, audience) in [
        (with_extra(&validator), "private"),
        (with_extra(&rule), "private"),
        (document(&allowed, &json!({})), "private"),
        (document(&key_cache, &json!({})), "public"),
        (
            with_extra(&json!({"qos/ratelimit/router": {"max_rate": 5}})),
            "public",
        ),
    ] {
        let (config, _) = parse(document.to_string().as_bytes(), CheckStrictness::Strict).unwrap();
        let control = config.endpoints[0].cache_control().unwrap();
        assert_eq!(control, format!("{audience}, max-age=60"), "{document}");
    }
}

#[test]
fn misspelt_authorities_are_a_gap() {
    let mut document = with_extra(&json!({}));
    document["tls"] = json!({"enable_mtls": true, "ca_cert": ["ca.pem"], "keys": [{"public_key": "c", "private_key": "k"}]});
    assert_eq!(count_gaps(&document, ServingGateways::default()), 1);
}

#[test]
fn accepting_one_rule_accepts_no_other() {
    let rules = json!([{"check_expr": "req_method != 5"}, {"check_expr": "req_path != 5"}]);
    let mut document = with_extra(&json!({"validation/cel": rules}));
    let gaps = protection_gaps(document.to_string().as_bytes(), ServingGateways::default());
    document["@accepted_findings"] = json!([gaps[0].subject]);
    assert_eq!(count_gaps(&document, ServingGateways::default()), 1);
}
