//! Tests user-defined logic in a configuration: Lua scripts, CEL expressions and Martian modifiers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::Request;
use krakend_gateway::{CheckStrictness, parse};
use serde_json::{Value, json};

use crate::support::*;

/// An endpoint with one backend; both may have an `extra_config`.
fn endpoint(path: &str, url: &str, endpoint_extra: Value, backend_extra: Value) -> String {
    let backend = json!([{"url_pattern": url, "extra_config": backend_extra}]);
    let queries = json!(["*"]);
    json!({"endpoint": path, "input_query_strings": queries, "backend": backend, "extra_config": endpoint_extra})
        .to_string()
}

#[tokio::test]
async fn one_request_sees_no_globals_of_another() {
    let backend = MockBackend::start().await;
    let pre = "n = (n or 0) + 1; table.n = (table.n or 0) + 1; string.n = (string.n or 0) + 1; function string:mine() return 'mine' end";
    let post = "local d = response.load():data() d:set('n', n + table.n + string.n) d:set('m', ('x'):mine())";
    let options = json!({"pre": pre, "post": post, "allow_open_libs": true});
    let endpoint = endpoint(
        "/a",
        "/user",
        json!({"modifier/lua-proxy": options}),
        json!({}),
    );
    let gateway = TestGateway::start(&backend, &endpoint);
    for _ in 0..5 {
        let response = gateway.get("/a").await.json();
        assert_eq!(
            (&response["n"], &response["m"]),
            (&json!(3), &json!("mine"))
        );
    }
}

#[tokio::test]
async fn string_format_takes_nil_and_booleans() {
    let backend = MockBackend::start().await;
    let script = "response.load():data():set('s', ('%s %s %02d'):format(nil, true, 7))";
    let options = json!({"modifier/lua-proxy": {"post": script, "allow_open_libs": true}});
    let gateway = TestGateway::start(&backend, &endpoint("/a", "/user", options, json!({})));
    assert_eq!(gateway.get("/a").await.json()["s"], "nil true 07");
}

#[tokio::test]
async fn without_its_libraries_a_script_reaches_no_files() {
    let backend = MockBackend::start().await;
    let script = "local d = response.load():data() local found = luaList.new() \
        for _, n in ipairs({'dofile', 'loadfile', 'require', 'module', 'io', 'os', 'package', 'debug', 'newproxy'}) do \
            if _G[n] or getfenv(pcall)[n] or getfenv(0)[n] or getfenv(1)[n] then found:set(found:len(), n) end \
        end \
        d:set('found', found) d:set('bytes', loadstring('\\27Lua') == nil) d:set('set', (pcall(setfenv, pcall, {})))";
    let endpoint_extra = json!({"modifier/lua-proxy": {"post": script}});
    let gateway = TestGateway::start(
        &backend,
        &endpoint("/a", "/user", endpoint_extra, json!({})),
    );
    let response = gateway.get("/a").await.json();
    assert_eq!(response["found"], json!([]));
    assert_eq!(
        (&response["bytes"], &response["set"]),
        (&json!(true), &json!(false))
    );
}

#[tokio::test]
async fn an_endless_script_does_not_affect_other_requests() {
    let backend = MockBackend::start().await;
    let endless = [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "local t = {} for i = 1, 1e9 do t[i] = {} end",
        "local s = 'x' while true do s = s .. s end",
        "local t = luaTable.new() for i = 1, 1e9 do t:set(i, 'some text') end",
        "local l = luaList.new() l:set(1e12, 1)",
        "local function f() return 1 + f() end f()",
        "local t = {} t.t = t luaTable.new():set('t', t)",
    ];
    let endpoints = endless.iter().enumerate().map(|(index, script)| {
        let options = json!({"modifier/lua-proxy": {"pre": script}});
        let text = endpoint(&format!("/{index}"), "/user", options, json!({}));
        text.replacen('{', r#"{"timeout": "500ms", "#, 1)
    });
    let fine = json!({"modifier/lua-proxy": {"pre": "local x = 1"}});
    let mut endpoints: Vec<_> = endpoints.collect();
    endpoints.push(endpoint("/fine", "/user", fine, json!({})));
    let gateway = TestGateway::start(&backend, &endpoints.join(","));
    let started = Instant::now();
    let paths: Vec<_> = (0..endless.len())
        .map(|index| format!("/{index}"))
        .collect();
    let bad = futures::future::join_all(paths.iter().map(|path| gateway.get(path)));
    let (bad, good) = tokio::join!(bad, gateway.get("/fine"));
    assert_eq!(good.status, 200);
    for (response, script) in bad.iter().zip(endless) {
        assert_eq!(response.status, 500, "{script}");
    }
    assert!(
        started.elapsed() < Duration::from_secs(10),
        "{:?}",
        started.elapsed()
    );
}

#[tokio::test]
async fn the_files_of_a_script_are_read_when_a_configuration_is_applied() {
    let backend = MockBackend::start().await;
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str| folder.path().join(name).display().to_string();
    std::fs::write(file("one.lua"), "function one() return 'first' end").unwrap();
    std::fs::write(
        file("two.lua"),
        "local function two() return one() end\nshow = two",
    )
    .unwrap();
    let both = json!([file("one.lua"), file("two.lua")]);
    let post = "response.load():data():set('shown', show())";
    let apply = |options: Value| {
        let endpoint = endpoint(
            "/a",
            "/user",
            json!({"modifier/lua-proxy": options}),
            json!({}),
        );
        let document = format!(
            r#"{{"version": 3, "host": ["http://{}"], "endpoints": [{endpoint}]}}"#,
            backend.address
        );
        let (config, _) = parse(document.as_bytes(), CheckStrictness::Strict).unwrap();
        let gateway = TestGateway::unconfigured();
        gateway.engine.apply(Arc::new(config)).map(|()| gateway)
    };
    let gateway = apply(json!({"sources": both, "post": post})).unwrap();
    let live = apply(json!({"sources": both, "post": post, "live": true})).unwrap();
    std::fs::write(file("one.lua"), "function one() return 'second' end").unwrap();
    assert_eq!(gateway.get("/a").await.json()["shown"], "first");
    assert_eq!(live.get("/a").await.json()["shown"], "second");
    for (options, expected) in [
        (json!({"sources": [file("none.lua")]}), "none.lua"),
        (
            json!({"sources": both, "md5": {file("one.lua"): "0123"}}),
            "one.lua",
        ),
    ] {
        let message = apply(options).err().map(|error| error.to_string());
        assert!(
            message.as_ref().is_some_and(|it| it.contains(expected)),
            "{message:?}"
        );
    }
}

#[tokio::test]
async fn a_script_can_send_its_own_http_requests() {
    let backend = MockBackend::start().await;
    let url = format!("http://{}", backend.address);
    let post = format!(
        "local d = response.load():data() \
         local r = http_response.new('{url}/text') d:set('text', r:body()) d:set('status', r:statusCode()) r:close() \
         local e = http_response.new('{url}/echo', 'POST', 'sent', {{['X-Own'] = 'own'}}) d:set('echo', e:body() .. e:statusCode() .. e:headers('X-Backend'))"
    );
    let endpoint_extra = json!({"modifier/lua-proxy": {"post": post}});
    let gateway = TestGateway::start(
        &backend,
        &endpoint("/a", "/user", endpoint_extra, json!({})),
    );
    let response = gateway.get("/a").await.json();
    assert_eq!(response["text"], "plain words");
    assert_eq!(
        (&response["status"], &response["echo"]),
        (&json!(200), &json!("sent418yes"))
    );
    assert_eq!(backend.last_request().headers["x-own"], "own");
}

#[tokio::test]
async fn cel_expressions_validate_requests_and_responses() {
    let backend = MockBackend::start().await;
    let cel_rule = |expression: &str| json!({"validation/cel": [{"check_expr": expression}]});
    let request_rule = cel_rule(
        "int(req_querystring.n[0]) % 2 == 0 && req_method == 'GET' && req_params.Id.matches('^[a-z]+$')",
    );
    let response_rule = cel_rule("resp_data.id > 5 && resp_completed && resp_data.name in ['Ada']");
    let endpoints = [
        endpoint("/q/{id}", "/user", request_rule, json!({})),
        endpoint("/a", "/user", json!({}), response_rule),
        endpoint("/b", "/null", cel_rule("has(resp_data.id)"), json!({})),
    ];
    let gateway = TestGateway::start(&backend, &endpoints.join(","));
    for (path, status, backend_calls) in [
        ("/q/x?n=2", 200, 1),
        ("/q/x?n=3", 500, 0),
        ("/q/x", 500, 0),
        ("/q/7?n=2", 500, 0),
        ("/a", 200, 1),
        ("/b", 500, 1),
    ] {
        let before = backend.request_count();
        let response = gateway.get(path).await;
        assert_eq!(
            (response.status, backend.request_count() - before),
            (status, backend_calls),
            "{path}"
        );
    }
}

#[tokio::test]
async fn martian_copies_and_replaces_the_host() {
    let backend = MockBackend::start().await;
    let group = json!({"modifier/martian": {"fifo.Group": {"modifiers": [
        {"header.Copy": {"scope": ["request"], "from": "Host", "to": "X-Was"}},
        {"header.Modifier": {"scope": ["request"], "name": "Host", "value": "shop.example"}},
    ]}}});
    let gateway = TestGateway::start(&backend, &endpoint("/a", "/user", json!({}), group));
    assert_eq!(gateway.get("/a").await.status, 200);
    let headers = backend.last_request().headers;
    assert_eq!(Vec::from_iter(headers.get_all("host")), ["shop.example"]);
    assert_eq!(headers["x-was"], backend.address.to_string());
}

#[tokio::test]
async fn credentials_in_a_url_are_sent_as_basic_authentication_and_appear_in_no_error() {
    let backend = MockBackend::start().await;
    backend.stub("/broken", 500, "application/json", "{}");
    let host = format!("http://svc:p%40ss@{}", backend.address);
    let backends =
        json!([{"url_pattern": "/broken", "host": [host], "disable_host_sanitize": true}]);
    let document = json!({
        "version": 3, "extra_config": {"router": {"return_error_msg": true}},
        "endpoints": [{"endpoint": "/a", "timeout": "20s", "backend": backends}],
    });
    let gateway = TestGateway::unconfigured();
    gateway.apply_document(&document.to_string());
    let error = String::from_utf8(gateway.get("/a").await.body.to_vec()).unwrap();
    assert!(
        error.contains("/broken") && !error.contains("svc:"),
        "{error}"
    );
    assert_eq!(
        backend.last_request().headers["authorization"],
        "Basic c3ZjOnBAc3M="
    );
}

#[tokio::test]
async fn martian_modifies_backend_requests_and_responses() {
    let backend = MockBackend::start().await;
    let group = json!({"modifier/martian": {"fifo.Group": {"modifiers": [
        {"header.Modifier": {"scope": ["request"], "name": "X-M", "value": "martian"}},
        {"querystring.Modifier": {"scope": ["request"], "name": "m", "value": "1"}},
        {"url.Modifier": {"scope": ["request"], "path": "/fails"}},
        {"status.Modifier": {"scope": ["response"], "statusCode": 200}},
        {"body.Modifier": {"scope": ["response"], "contentType": "application/json", "body": "eyJuZXciOiB0cnVlfQ=="}}
    ]}}});
    let raw = endpoint("/raw", "/user", json!({}), group.clone());
    let raw = raw.replacen('{', r#"{"output_encoding": "no-op", "#, 1);
    let endpoints = [endpoint("/a", "/user", json!({}), group), raw];
    let gateway = TestGateway::start(&backend, &endpoints.join(","));
    let request = Request::get(gateway.url("/a?q=0"));
    let response = send(&client(), request).await;
    assert_eq!(
        (response.status, response.json()),
        (200, json!({"new": true}))
    );
    let received = backend.last_request();
    assert_eq!(
        (received.uri.as_str(), &received.headers["x-m"]),
        ("/fails?m=1&q=0", &"martian".parse().unwrap())
    );
    let response = gateway.get("/raw").await;
    assert_eq!(
        (response.status, &response.body[..]),
        (200, &b"{\"new\": true}"[..])
    );
    assert_eq!(response.header("content-type"), Some("application/json"));
}

#[tokio::test]
async fn scripts_that_wait_for_a_server_hold_up_no_other_run() {
    let backend = MockBackend::start().await;
    let script = format!("http_response.new('http://{}/held')", backend.address);
    let endpoint = serde_json::json!({"timeout": "5m", "extra_config": {"modifier/lua-proxy": {"pre": script}}});
    let gateway = TestGateway::with_endpoint(backend.address, endpoint);
    let mut clients = Vec::new();
    for started in 1..=100 {
        clients.push(gateway.write("GET /a HTTP/1.0\r\n\r\n").await);
        wait_until("the script's request", || {
            backend.request_count() == started
        })
        .await;
    }
}

#[tokio::test]
async fn the_service_s_script_waits_for_an_upload_as_long_as_its_endpoint_would() {
    let (backend, gateway) = (MockBackend::start().await, TestGateway::unconfigured());
    let script = r#""modifier/lua-endpoint": {"pre": "ctx.load():body()"}"#;
    let endpoint = r#"{"endpoint": "/a", "method": "POST", "timeout": "1m", "backend": [{"url_pattern": "/user"}]}"#;
    gateway.apply_service(&backend, script, endpoint);
    let mut client = gateway
        .write("POST /a HTTP/1.0\r\nContent-Length: 1\r\n\r\n")
        .await;
    // Wait longer than the minimum timeout of a service-level script.
    tokio::time::sleep(std::time::Duration::from_secs(11)).await;
    tokio::io::AsyncWriteExt::write_all(&mut client, b"a")
        .await
        .unwrap();
    assert_eq!(
        crate::raw::status(&crate::raw::read_to_end(&mut client).await),
        200
    );
}

#[tokio::test]
async fn recursion_through_a_library_function_fails_only_its_request() {
    let backend = MockBackend::start().await;
    for call in [
        "('a'):gsub('.', f)",
        "('a'):gsub('.', setmetatable({}, {__index = f}))",
        "('a'):gsub('.', coroutine.wrap(f))",
        "('%s'):format(setmetatable({}, {__tostring = f}))",
        "table.sort({1, 2}, f)",
    ] {
        let script = format!("function f() local _ = {call} end f()");
        let options = json!({"modifier/lua-proxy": {"pre": script, "allow_open_libs": true}});
        let gateway = TestGateway::start(&backend, &endpoint("/a", "/user", options, json!({})));
        assert_eq!(gateway.get("/a").await.status, 500, "{call}");
    }
}

#[tokio::test]
async fn random_numbers_differ_between_requests_whatever_the_seed() {
    let backend = MockBackend::start().await;
    let script = "math.randomseed(1) assert(math.random() < 1 and math.random(7, 7) == 7) \
        response.load():data():set('n', math.random(1e14))";
    let options = json!({"modifier/lua-proxy": {"post": script, "allow_open_libs": true}});
    let gateway = TestGateway::start(&backend, &endpoint("/a", "/user", options, json!({})));
    let (first, second) = (gateway.get("/a").await, gateway.get("/a").await);
    assert_ne!(first.json()["n"], second.json()["n"]);
}

#[tokio::test]
async fn a_script_overrides_a_parameter_in_either_spelling() {
    let backend = MockBackend::start().await;
    backend.stub("/mine", 200, "application/json", r#"{"is_mine": true}"#);
    for name in ["id", "Id"] {
        let script = format!("ctx.load():params('{name}', 'mine')");
        let options = json!({"modifier/lua-endpoint": {"pre": script}});
        let gateway = TestGateway::start(&backend, &endpoint("/{id}", "/{id}", options, json!({})));
        assert_eq!(gateway.get("/user").await.json()["is_mine"], true, "{name}");
    }
}

#[tokio::test]
async fn the_urls_that_a_script_builds_are_percent_encoded() {
    let backend = MockBackend::start().await;
    backend.stub("/user/a%20%C3%BC", 200, "application/json", r#"{"n": 1}"#);
    let script = "local r = request.load() local url = r:url() .. '/' .. r:params('Id') \
        assert(http_response.new(url):statusCode() == 200) r:url(url)";
    let options = json!({"modifier/lua-backend": {"pre": script}});
    let gateway = TestGateway::start(&backend, &endpoint("/{id}", "/user", json!({}), options));
    assert_eq!(gateway.get("/a%20%C3%BC").await.json()["n"], 1);
}
