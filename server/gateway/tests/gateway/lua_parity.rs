//! Runs the same Lua scripts in the engine and in a real KrakenD, which must respond identically.

use std::sync::Arc;

use hyper::Request;
use krakend_gateway::{CheckStrictness, parse};
use serde_json::{Value, json};

use crate::reference::{KrakendProcess, find_krakend};
use crate::support::*;

const ENDPOINT: &str = "modifier/lua-endpoint";
const PROXY: &str = "modifier/lua-proxy";
const BACKEND: &str = "modifier/lua-backend";

/// Each case is a namespace, the backend's URL pattern, the `pre` script and the `post` script.
const SCRIPTS: &[(&str, &str, &str, &str)] = &[
    (
        PROXY,
        "/user",
        "",
        "local d = response.load():data() d:set('a', 1) d:set('b', 1.5) d:set('c', true) d:set('d', 'x<') d:set('e', luaNil.new()) d:del('name')",
    ),
    (
        PROXY,
        "/user",
        "",
        "local d = response.load():data() d:set('t', {1, 2, 3}) d:set('u', {x = {1, 'b', {y = 2}}, e = {}}) d:set('n', d:len())",
    ),
    (
        PROXY,
        "/user",
        "",
        "local d = response.load():data() d:set('k', d:keys()) d:set('x', d:keyExists('id')) d:set('y', d:keyExists('no')) d:set('z', d:get('no') == nil)",
    ),
    (
        PROXY,
        "/deep",
        "",
        "local d = response.load():data() d:get('a'):set('b', 2) d:get('a'):get('c'):del('d') d:set('nil', type(d:get('n')))",
    ),
    (
        PROXY,
        "/deep",
        "",
        "local l = response.load():data():get('l') l:get(0):set('x', l:len()) l:set(1, 'grown')",
    ),
    (
        PROXY,
        "/deep",
        "",
        "local d = response.load():data() local l = luaList.new() l:set(0, 'a') l:set(2, 'c') l:set(1, luaTable.new()) d:set('new', l) l:del(0) d:set('rest', l) d:set('len', l:len())",
    ),
    (
        PROXY,
        "/numbers",
        "",
        "local d = response.load():data() d:set('sum', d:get('f') + d:get('one')) d:set('half', 1 / 2) d:set('large', 2 ^ 70) d:set('small', 1e-7)",
    ),
    (
        PROXY,
        "/user",
        "",
        "local r = response.load() r:isComplete(false) r:headers('x-set', 'yes') r:data():set('s', r:statusCode()) r:data():set('h', r:headers('x-set') .. r:headers('X-Set'))",
    ),
    (
        PROXY,
        "/user",
        "local r = request.load() r:headers('X-A', 'changed') r:headers('x-new', 'new') r:headers('x-b', nil) r:query('q=z&r=s') r:method('PUT') r:path('/else')",
        "",
    ),
    (
        PROXY,
        "/u/{id}",
        "local r = request.load() r:params('Id', r:params('Id') .. 'x' .. r:method() .. r:query())",
        "",
    ),
    (
        BACKEND,
        "/u/{id}",
        "local r = request.load() r:url(r:url() .. '?added=1') r:headers('X-Path', r:path() .. r:method())",
        "",
    ),
    (
        BACKEND,
        "/user",
        "local r = request.load() local l = luaList.new() l:set(0, 'one') l:set(1, 'two') r:headerList('X-List', l) r:headers('X-Len', r:headerList('X-List'):len())",
        "",
    ),
    (
        BACKEND,
        "/user",
        "seen = 'from pre'",
        "response.load():data():set('seen', seen)",
    ),
    (
        BACKEND,
        "/user",
        "local r = request.load() r:body('a new body') r:method('POST')",
        "",
    ),
    (BACKEND, "/user", "custom_error('no')", ""),
    (BACKEND, "/user", "custom_error('teapot', 418)", ""),
    (
        PROXY,
        "/user",
        "",
        "custom_error('{\"m\": 1}', 402, 'application/json')",
    ),
    (PROXY, "/user", "error('boom')", ""),
    (
        PROXY,
        "/user",
        "",
        "local ok, why = pcall(custom_error, 'caught', 400) response.load():data():set('caught', not ok and type(why))",
    ),
    (
        PROXY,
        "/user",
        "",
        "local ok, why = pcall(function() error('mine', 0) end) response.load():data():set('why', why)",
    ),
    (
        PROXY,
        "/user",
        "",
        "local d = response.load():data() for _, n in pairs({'io', 'os', 'string', 'math', 'debug', 'coroutine'}) do d:set(n, _G[n] == nil) end",
    ),
    (ENDPOINT, "/user", "custom_error('entry', 403)", ""),
    (
        ENDPOINT,
        "/user",
        "custom_error('{}', 403, 'application/json')",
        "",
    ),
    (ENDPOINT, "/user", "error('entry')", ""),
    (
        ENDPOINT,
        "/u/{id}",
        "local c = ctx.load() c:headers('X-A', c:method() .. c:params('id') .. c:query('q')) c:query('q', 'set') c:host('other.host')",
        "custom_error('never runs', 400)",
    ),
    (
        ENDPOINT,
        "/u/{id}",
        "local c = ctx.load() c:params('id', 'param') c:url('/ignored?q=url')",
        "",
    ),
    (
        ENDPOINT,
        "/user",
        "local c = ctx.load() c:headers('x-a', nil) c:body(c:body() .. '!')",
        "",
    ),
    (
        PROXY,
        "/user",
        "",
        "local d = response.load():data() d:set('t', 3.0) d:set('u', 1e15) d:set('v', 123456789012345678) d:set('w', -0.0000012) d:set('s', 'x' .. 3)",
    ),
    (
        PROXY,
        "/user",
        "",
        "local d = response.load():data() d:set('f', function() end) d:set('nil', nil) d:set('in', {f = function() end, l = {{}, {1}}})",
    ),
    (PROXY, "/user", "", "response.load():data():get()"),
    (PROXY, "/user", "", "response.load():data():set('a')"),
    (
        PROXY,
        "/deep",
        "",
        "local d = response.load():data() d:set('copy', d:get('l')) d:set('n2', d:get('n')) d:get('l'):del(0)",
    ),
    (
        PROXY,
        "/orders",
        "",
        "local d = response.load():data() local l = d:get('collection') l:del(0) d:set('len', l:len()) d:set('first', l:get(0)) d:set('none', l:get(9) == nil)",
    ),
    (
        PROXY,
        "/user",
        "",
        "local ok, why = pcall(custom_error, 'caught', 400) response.load():data():set('why', why)",
    ),
    (
        PROXY,
        "/user",
        "",
        "local ok, why = pcall(function() custom_error('caught', 400) end) response.load():data():set('why', why)",
    ),
    (
        PROXY,
        "/user",
        "",
        "local ok, why = pcall(function() error('mine') end) error(why)",
    ),
    (PROXY, "/user", "custom_error()", ""),
    (PROXY, "/user", "custom_error(5, '404')", ""),
    (PROXY, "/user", "custom_error('a || 401')", ""),
    (PROXY, "/user", "custom_error('ok', 200)", ""),
    (
        PROXY,
        "/user",
        "local r = request.load() r:headers('X-A', 5) r:headers('X-B')",
        "",
    ),
    (
        PROXY,
        "/user",
        "local r = request.load() r:headerList('X-A', {'a'})",
        "",
    ),
    (
        PROXY,
        "/user",
        "local r = request.load() h = r:headers() p = r:params()",
        "local d = response.load():data() d:set('h', h:get('X-A')) d:set('hk', h:keys()) d:set('p', p)",
    ),
    (
        PROXY,
        "/user",
        "",
        "local r = response.load() r:headerList('X-Set', r:data():keys()) r:data():set('b', r:body())",
    ),
    (
        PROXY,
        "/user",
        "",
        "local t = {} for i = 1, 3 do table.insert(t, i * 1.5) end response.load():data():set('t', t)",
    ),
    (
        PROXY,
        "/user",
        "local r = request.load() r:headers('X-Path', r:path())",
        "",
    ),
];

/// Options of `modifier/lua-proxy` for no-op endpoints. KrakenD keeps the original `Content-Length`, so a replacement body here
/// has the same length as the original.
const NO_OP_OPTIONS: &[&str] = &[
    r#"{"post": "local r = response.load() r:headers('X-Set', r:body()) r:body('new body') r:statusCode(r:statusCode() + 1)"}"#,
    r#"{"post": "local r = response.load() r:statusCode(299) r:headers('X-Set', r:headers('X-Backend') .. r:headers('x-backend'))"}"#,
    r#"{"skip_next": true, "post": "local r = response.load() r:statusCode(201) r:body('mine') r:headers('Content-Type', 'text/x')"}"#,
    r#"{"skip_next": true, "post": "response.load():body('mine')"}"#,
    r#"{"skip_next": true}"#,
    r#"{"pre": "custom_error('no', 409)"}"#,
];

/// Options of `modifier/lua-proxy` for an endpoint with two backends, and options of `modifier/lua-backend` for its second
/// backend.
const MERGE_OPTIONS: &[(&str, &str)] = &[
    (
        r#"{"pre": "request.load():headers('X-A', '1')"}"#,
        r#"{"pre": "custom_error('no', 409)"}"#,
    ),
    (
        r#"{"skip_next": true, "post": "response.load():data():set('a', 1)"}"#,
        "{}",
    ),
    (
        r#"{"skip_next": true, "post": "local r = response.load() r:data():set('a', 1) r:isComplete(true)"}"#,
        "{}",
    ),
];

/// The service-level script. The query parameter `s` selects its behaviour.
const SERVICE_SCRIPT: &str = "local c = ctx.load() local s = c:query('s') \
    if s == 'deny' then custom_error('no', 403) end \
    if s == 'fail' then error('no') end \
    if s == 'change' then c:headers('X-A', 'service') c:params('id', c:params('id') .. 'x') c:query('q', 'service') end";

/// Builds the top-level JSON members of a configuration with one endpoint for each script.
fn members(return_error_msg: bool) -> String {
    let endpoints = SCRIPTS.iter().enumerate().map(|(index, (namespace, url, pre, post))| {
        let extra = json!({*namespace: {"pre": pre, "post": post}});
        let (endpoint_extra, backend_extra) = match *namespace {
            BACKEND => (json!({}), extra),
            _ => (extra, json!({})),
        };
        json!({
            "endpoint": format!("/{index}/{{id}}"), "method": "POST", "input_headers": ["X-A", "X-B", "X-Path"],
            "input_query_strings": ["q", "r"], "extra_config": endpoint_extra,
            "backend": [{"url_pattern": url, "is_collection": *url == "/orders", "extra_config": backend_extra}]
        })
    });
    let endpoints: Vec<Value> = endpoints.collect();
    let value = |text: &str| serde_json::from_str::<Value>(text).unwrap();
    let raw = NO_OP_OPTIONS.iter().enumerate().map(|(index, options)| {
        json!({
            "endpoint": format!("/raw{index}/{{id}}"), "method": "POST", "output_encoding": "no-op",
            "extra_config": {PROXY: value(options)}, "backend": [{"url_pattern": "/echo"}]
        })
    });
    let merged = MERGE_OPTIONS.iter().enumerate().map(|(index, (proxy, backend))| {
        json!({
            "endpoint": format!("/merged{index}/{{id}}"), "method": "POST", "extra_config": {PROXY: value(proxy)},
            "backend": [{"url_pattern": "/user"}, {"url_pattern": "/orders", "is_collection": true, "extra_config": {BACKEND: value(backend)}}]
        })
    });
    let endpoints: Vec<Value> = endpoints.into_iter().chain(raw).chain(merged).collect();
    let router = json!({"return_error_msg": return_error_msg});
    let extra = json!({"router": router, ENDPOINT: {"pre": SERVICE_SCRIPT}});
    let endpoints = json!(endpoints);
    format!(r#""extra_config": {extra}, "endpoints": {endpoints}"#)
}

/// Returns the paths to request, each with a description: one for each script in order, then those for the service-level script.
fn paths() -> Vec<(String, String)> {
    let scripts = SCRIPTS.iter().enumerate();
    let scripts =
        scripts.map(|(index, script)| (format!("/{index}/7?q=1&r=2"), format!("{script:?}")));
    let raw = NO_OP_OPTIONS.iter().enumerate();
    let raw = raw.map(|(index, script)| (format!("/raw{index}/7"), (*script).to_owned()));
    let merged = MERGE_OPTIONS.iter().enumerate();
    let merged = merged.map(|(index, script)| (format!("/merged{index}/7"), format!("{script:?}")));
    let service = [
        "/0/7?s=deny",
        "/0/7?s=fail",
        "/9/7?s=change&q=1",
        "/none?s=deny",
        "/none?s=change",
    ];
    let encoded = (
        format!("/{}/M%C3%BCller", SCRIPTS.len() - 1),
        "the path's".to_owned(),
    );
    let service = service.map(|path| (path.to_owned(), "the service's".to_owned()));
    scripts
        .chain([encoded])
        .chain(raw)
        .chain(merged)
        .chain(service)
        .collect()
}

/// Sends a request, and returns a transcript of the response and the backend requests.
async fn observe_request(backend: &MockBackend, base: &str, path: &str) -> String {
    let before = backend.request_count();
    let request = Request::post(format!("{base}{path}"));
    let request = request.header("x-a", "1").header("x-b", "2");
    let response = send_body(&client(), request, "the body").await;
    let headers = ["content-type", "x-krakend-completed", "x-set"];
    let headers = headers.map(|name| response.header(name).unwrap_or("-").to_owned());
    let mut transcript = format!("{} {headers:?} {:?}", response.status, response.body);
    for received in &backend.requests.lock()[before..] {
        let mut headers: Vec<_> = received.headers.iter().collect();
        headers.retain(|(name, _)| name.as_str().starts_with("x-") && *name != "x-forwarded-host");
        headers.sort_by_key(|(name, _)| name.as_str());
        transcript += &format!(
            "\n    {} {} {headers:?} {:?}",
            received.method, received.uri, received.body
        );
    }
    transcript
}

#[tokio::test]
async fn scripts_do_what_they_do_in_a_real_krakend() {
    let Some(binary) = find_krakend() else { return };
    let backend = MockBackend::start().await;
    let mut differences = Vec::new();
    for return_error_msg in [true, false] {
        let members = members(return_error_msg);
        let host = format!("http://{}", backend.address);
        let document = format!(r#"{{"version": 3, "host": ["{host}"], {members}}}"#);
        let parsed = parse(document.as_bytes(), CheckStrictness::Strict);
        let (config, _) = parsed.unwrap_or_else(|report| panic!("{report}"));
        let gateway = TestGateway::unconfigured();
        gateway.engine.apply(Arc::new(config)).unwrap();
        let krakend = KrakendProcess::start(&binary, &backend, &members).await;
        for (path, script) in paths() {
            let ours = observe_request(&backend, &gateway.url(""), &path).await;
            let theirs = observe_request(&backend, &krakend.base_url, &path).await;
            if ours != theirs {
                differences.push(format!(
                    "{path} {script}\n  ours   {ours}\n  theirs {theirs}"
                ));
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
