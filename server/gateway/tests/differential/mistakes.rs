//! Configuration mistakes that do not stop KrakenD from starting. The engine must serve such configurations in the same way.

use serde_json::{Value, json};

use crate::gateways::BACKEND;
use crate::scripted::{assert_matches_krakend, request};
use crate::wire::RawRequest;

fn endpoint(path: &str) -> Value {
    json!({"endpoint": path, "backend": [{"url_pattern": "/b"}]})
}

fn get_requests(targets: &[&str]) -> Vec<RawRequest> {
    targets
        .iter()
        .map(|target| request("GET", target, ""))
        .collect()
}

/// Creates one endpoint from each set of overrides, and compares two requests to each endpoint.
async fn assert_endpoints_match_krakend(overrides: Vec<Value>) {
    let (mut endpoints, mut requests) = (Vec::new(), Vec::new());
    for (index, members) in overrides.into_iter().enumerate() {
        let path = format!("/{index}");
        let mut endpoint = endpoint(&path);
        endpoint
            .as_object_mut()
            .unwrap()
            .extend(members.as_object().unwrap().clone());
        endpoints.push(endpoint);
        requests.extend(get_requests(&[&path, &path]));
    }
    assert_matches_krakend(json!({"endpoints": endpoints}), &requests).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn odd_paths_and_skipped_methods_are_routed_alike() {
    let paths = [
        "",
        "/colon/:id",
        "/inside/x{id}",
        "/query?a=1",
        "/two//slashes",
        "/up/../down",
        "/brace}",
        "/name/{a b}",
    ];
    let mut endpoints = Vec::from(paths.map(endpoint));
    for path in ["/suffix/{id}.json", "/twice/{id}/{id}"] {
        endpoints.push(json!({"endpoint": path, "backend": [{"url_pattern": "/b/{id}"}]}));
    }
    for (method, path) in [
        ("OPTIONS", "/down"),
        ("OPTIONS", "/down"),
        ("HEAD", "/head"),
        ("OPTIONS", "/any/*"),
    ] {
        endpoints
            .push(json!({"endpoint": path, "method": method, "backend": [{"url_pattern": "/b"}]}));
    }
    let mut requests = get_requests(&[
        "/",
        "/colon/7",
        "/inside/x7",
        "/inside/x%7Bid%7D",
        "/query?a=1",
        "/query%3Fa=1",
        "/two/slashes",
        "/down",
        "/brace%7D",
        "/name/7",
        "/name/%7Ba%20b%7D",
        "/suffix/7",
        "/suffix/7.json",
        "/twice/1/2",
        "/head",
    ]);
    requests.extend(
        [
            ("OPTIONS", "/down"),
            ("HEAD", "/head"),
            ("OPTIONS", "/any/a"),
        ]
        .map(|(method, path)| request(method, path, "")),
    );
    assert_matches_krakend(json!({"endpoints": endpoints}), &requests).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_in_backends_are_served_alike() {
    let filter = |operations: Value| json!({"deny": ["secret"], "extra_config": {"proxy": {"flatmap_filter": operations}}});
    let backends = [
        json!({"whitelist": ["name"]}),
        json!({"encoding": "no-op"}),
        json!({"method": "GE T"}),
        json!({"sd": "consul"}),
        json!({"url_pattern": "/a b/é"}),
        json!({"url_pattern": "/a#b"}),
        json!({"url_pattern": "/{JWT.sub}/{resp0_id}"}),
        json!({"extra_config": {"proxy": {"shadow": true}}}),
        json!({"extra_config": {"proxy": {"shadow": "true"}, "auth/validator": {}, "acme/x": 1}}),
        json!({"extra_config": {"qos/circuit-breaker": {"timeout": "10s"}, "qos/ratelimit/proxy": {"max_rate": "1"}}}),
        json!({"extra_config": {"auth/client-credentials": {"token_url": "$TOKEN_URL"}}}),
        json!({"extra_config": {"backend/http": {"return_error_code": "true"}}}),
        filter(json!([{"args": ["name"]}])),
        filter(json!([{"type": "delete", "args": ["name"]}])),
        filter(json!([{"type": "move", "args": ["name", "a", "b"]}])),
        filter(json!({})),
    ];
    assert_endpoints_match_krakend(backends.map(|backend| json!({"backend": [backend]})).into())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_in_options_of_endpoints_are_served_alike() {
    let signer =
        json!({"alg": "none", "jwk_url": format!("{BACKEND}/keys"), "disable_jwk_security": true});
    let namespaces = [
        json!({"auth/validater": {"alg": "RS256"}, "documentation/openapi": {}, "security/cors": {}}),
        json!({"auth/signer": signer}),
        json!({"qos/ratelimit/router": {"max_rate": "1", "every": "1h"}}),
        json!({"qos/ratelimit/router": {"maxRate": 1, "max_rat": 1, "every": "1h"}}),
        json!({"qos/ratelimit/router": {"client_max_rate": 1, "strategy": "header"}}),
        json!({"qos/ratelimit/router": {"client_max_rate": 1, "strategy": "param"}}),
        json!({"qos/ratelimit/router": {"client_max_rate": 1, "every": "1h", "strategy": "ip", "key": "a b"}}),
        json!({"security/bot-detector": {"deny": ["bot"], "cache_size": "10"}}),
        json!({"security/bot-detector": {"deny": ["bot"], "cache_size": -1}}),
        json!({"security/bot-detector": {"Deny": ["bot"]}}),
        json!({"modifier/lua-proxy": {"pre": ["error('a')"], "skip_next": "true"}}),
        json!({"modifier/lua-endpoint": "error('a')"}),
        json!({"proxy": {"static": {"strategy": "never", "data": {"a": 1}}}}),
        json!({"proxy": {"static": {"data": []}, "sequential": "true"}}),
        json!({"proxy": {"static": {"data": {"short": 1}}}, "github.com/devopsfaith/krakend/proxy": {"static": {"data": {"long": 1}}}}),
    ];
    assert_endpoints_match_krakend(
        namespaces
            .map(|extra| json!({"extra_config": extra}))
            .into(),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_in_the_service_are_served_alike() {
    let folder = tempfile::tempdir().unwrap();
    let mut requests = get_requests(&["/a", "/a/", "/nowhere"]);
    requests.push(request("OPTIONS", "/a", ""));
    for extra in [
        json!({"acme/health-page": {}, "security/cors": []}),
        json!({"security/cors": {"allow_origins": ["http://b.test", 7], "max_age": "600"}}),
        json!({"security/cors": {"allow_origins": "http://b.test", "allow_credentials": "true"}}),
        json!({"security/http": {"sts_seconds": "600", "force_sts_header": true, "content_security_policy": "a;\nb\n"}}),
        json!({"router": {"return_error_msg": "true", "hide_version_header": true, "disable_redirect_trailing_slash": true, "auto_options": true}}),
        json!({"router": {"auto_options": "true", "hide_version_header": true, "trusted_proxies": ["x"]}}),
    ] {
        let plugin = json!({"pattern": ".so", "folder": folder.path()});
        assert_matches_krakend(
            json!({"plugin": plugin, "extra_config": extra, "endpoints": [endpoint("/a")]}),
            &requests,
        )
        .await;
    }
}
