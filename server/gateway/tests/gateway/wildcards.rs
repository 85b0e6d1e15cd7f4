//! Wildcard routes and the catch-all.

use serde_json::json;

use crate::raw::status;
use crate::support::{MockBackend, TestGateway};
use crate::tokens;

fn public_endpoint(path: &str, url_pattern: &str) -> String {
    json!({"endpoint": path, "input_query_strings": ["*"], "backend": [{"url_pattern": url_pattern}]}).to_string()
}

#[tokio::test]
async fn the_most_specific_route_wins_and_its_backend_gets_the_rest_as_it_was_encoded() {
    let backend = MockBackend::start().await;
    let endpoints = [
        public_endpoint("/v1/*", "/"),
        public_endpoint("/v1/me", "/exact"),
        public_endpoint("/v1/files/*", "/storage?key=k"),
        public_endpoint("/t/{tenant}/*", "/tenants/{tenant}/"),
        public_endpoint("/__catchall", "/legacy"),
    ];
    let gateway = TestGateway::start(&backend, &endpoints.join(","));
    for (request, expected) in [
        ("GET /v1/hello/x/?a=1", "GET /hello/x/?a=1"),
        ("GET /v1/", "GET /"),
        ("GET /v1/me", "GET /exact"),
        ("GET /v1/me/x", "GET /me/x"),
        (
            "GET /v1/files/%61%2Fb%20c%3F;v=1?a=1",
            "GET /storage/a%2Fb%20c%3F;v=1?key=k&a=1",
        ),
        ("GET /t/acme/a", "GET /tenants/acme/a"),
        ("GET /", "GET /legacy/"),
        ("DELETE /v1/me?a=1", "DELETE /legacy/v1/me?a=1"),
        ("PROPFIND /other", "PROPFIND /legacy/other"),
        ("HEAD /other", "HEAD /legacy/other"),
    ] {
        assert_eq!(
            status(&gateway.exchange(request, "").await),
            200,
            "{request}"
        );
        let received = backend.last_request();
        assert_eq!(format!("{} {}", received.method, received.uri), expected);
    }
    assert_eq!(gateway.get("/v1").await.header("location"), Some("/v1/"));
    let counted = gateway.statistics.snapshot().endpoints;
    let counted: Vec<_> = counted
        .iter()
        .map(|it| (it.method.as_str(), it.endpoint.as_str()))
        .collect();
    assert!(
        counted.contains(&("DELETE", "/__catchall")) && counted.contains(&("GET", "/v1/*")),
        "{counted:?}"
    );
}

#[tokio::test]
async fn no_spelling_gets_around_a_token_check_or_out_of_the_prefix() {
    let (backend, keys) = (MockBackend::start().await, tokens::key_file());
    let protected = |path| tokens::endpoint(path, "/", &json!({"jwk_local_path": keys.path()}));
    let routers = [
        json!({}),
        json!({"disable_redirect_trailing_slash": true, "disable_redirect_fixed_path": true, "disable_path_decoding": true}),
        json!({"remove_extra_slash": true}),
    ];
    for (router, wildcard) in routers
        .iter()
        .flat_map(|it| [(it, "/v1/*"), (it, "/__catchall")])
    {
        let endpoints = [
            protected("/v1/admin"),
            protected("/v1/users/{id}"),
            protected("/v1/secret/*"),
            public_endpoint(wildcard, "/public"),
        ];
        let gateway = TestGateway::unconfigured();
        gateway.apply_service(
            &backend,
            &format!(r#""router": {router}"#),
            &endpoints.join(","),
        );
        for path in [
            "admin",
            "admin/",
            "/admin",
            "Admin",
            "%61dmin",
            "%2561dmin",
            "admin;x=1",
            "admin%20",
            "admin.",
            "admin%00.png",
            "%2Fadmin",
            "./admin",
            "x/../admin",
            "x/%2e%2e/admin",
            "x%2F..%2Fadmin",
            "x/..;/admin",
            "x%5C..%5Cadmin",
            "x/%252e%252e/y",
            "users/7/",
            "users//7",
            "users%2F7",
            "users/a%2Fb",
            "USERS/7",
            "USERS/%20",
            "%20/admin",
            "secret",
            "secret/a",
            "Secret/a",
            "/secret/a",
            "secret%2Fa",
            "secret%5Ca",
            "%C5%BFecret/a",
            "adm%C4%B0n",
        ] {
            let code = status(&gateway.exchange(&format!("GET /v1/{path}"), "").await);
            assert!(
                matches!(code, 301 | 400 | 401 | 404),
                "{path}: {code} with {router}, {wildcard}"
            );
        }
        for method in ["HEAD", "head", "get", "Delete", "PROPFIND", "trace"] {
            for path in ["/v1/admin", "/v1/secret/a"] {
                let response = gateway.exchange(&format!("{method} {path}"), "").await;
                assert_eq!(status(&response), 405, "{method} {path}");
            }
        }
        assert_eq!(backend.request_count(), 0);
    }
    let gateway = TestGateway::start(&backend, &protected("/__catchall"));
    let token = format!(
        "Authorization: Bearer {}\r\n",
        tokens::token("k", &json!({}))
    );
    assert_eq!(status(&gateway.exchange("PUT /a", "").await), 401);
    assert_eq!(status(&gateway.exchange("PUT /a", &token).await), 200);
}
