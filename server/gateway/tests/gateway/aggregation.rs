//! Tests that the responses of several backends are aggregated and encoded as in a real KrakenD.

use crate::reference::{TestRequest, assert_same_as_krakend};
use crate::support::*;

fn stub_responses(backend: &MockBackend) {
    for (path, status, content_type, body) in [
        (
            "/first",
            200,
            "application/json",
            r#"{"id": 7, "user": {"name": "a b/c", "tags": ["x", 1]}, "null": null, "on": true}"#,
        ),
        (
            "/list",
            200,
            "application/json",
            r#"{"a": [{"b": 1, "c": {"d": 2}}, {"b": 3, "c": {"d": 4}}], "l": [7], "o": {"x": 1}}"#,
        ),
        ("/plain", 200, "text/plain", "seven words"),
        ("/gone", 410, "text/html", "<b>gone</b>"),
        (
            "/user.xml",
            200,
            "text/xml",
            "<?xml version=\"1.0\"?><user id=\"7\"><name>A &amp; B</name><tag>x</tag><tag>y</tag><e/></user>",
        ),
        (
            "/feed",
            200,
            "text/xml",
            r#"<rss version="2.0" xmlns:dc="http://purl.org/dc/elements/1.1/"><channel><title>News</title><link>http://h/</link>
            <description>All</description><language>en</language><lastBuildDate>Mon, 06 Sep 2010 00:01:00 +0000</lastBuildDate><category>c</category>
            <image><url>http://h/i.png</url></image><item><title><![CDATA[One & two]]></title><link>http://h/1</link><description>&lt;b&gt;x&lt;/b&gt;</description>
            <dc:creator>Ada</dc:creator><pubDate>Mon, 06 Sep 2010 00:01:00 +0200</pubDate><guid>1</guid><category>d</category><mark>5</mark>
            <enclosure url="http://h/a.mp3" length="1" type="audio/mpeg"/></item></channel></rss>"#,
        ),
        (
            "/atom",
            200,
            "text/xml",
            r#"<feed xmlns="http://www.w3.org/2005/Atom"><title>Log</title><updated>2003-12-13T18:30:02Z</updated>
            <author><name>Bo</name></author><entry><title>E</title><link href="http://h/e"/><id>urn:1</id><updated>2003-12-13T18:30:02Z</updated>
            <summary>Some text.</summary><category term="t"/></entry></feed>"#,
        ),
    ] {
        backend.stub(path, status, content_type, body);
    }
}

const AGGREGATION_ENDPOINTS: &str = r#"
{"endpoint": "/sequence", "extra_config": {"proxy": {"sequential": true}}, "backend": [{"url_pattern": "/first"},
    {"url_pattern": "/n/{resp0_id}/{resp0_user.name}/{resp0_on}", "group": "n"}, {"url_pattern": "/t/{resp0_user.tags}?q={resp1_n.path}", "group": "t"}]},
{"endpoint": "/sequence-lacks", "extra_config": {"proxy": {"sequential": true}}, "backend": [{"url_pattern": "/first"},
    {"url_pattern": "/n/{resp0_nothing}", "group": "n"}, {"url_pattern": "/m/{resp0_null}", "group": "m"}]},
{"endpoint": "/sequence-fails", "extra_config": {"proxy": {"sequential": true}}, "backend": [{"url_pattern": "/first"},
    {"url_pattern": "/gone"}, {"url_pattern": "/never"}]},
{"endpoint": "/sequence-fails-first", "extra_config": {"proxy": {"sequential": true}}, "backend": [
    {"url_pattern": "/gone", "extra_config": {"backend/http": {"return_error_code": true}}}, {"url_pattern": "/never"}]},
{"endpoint": "/sequence", "method": "POST", "extra_config": {"proxy": {"sequential": true}}, "backend": [{"url_pattern": "/first", "method": "GET"},
    {"url_pattern": "/n/{resp0_id}", "group": "n"}]},
{"endpoint": "/sequence-reads", "method": "POST", "extra_config": {"proxy": {"sequential": true}}, "backend": [
    {"url_pattern": "/first", "method": "GET"}, {"url_pattern": "/n/{resp0_id}", "method": "GET", "group": "n"}]},
{"endpoint": "/sequence-raw", "extra_config": {"proxy": {"sequential": true, "sequential_propagated_params": ["resp0", "resp0_id"]}}, "backend": [
    {"url_pattern": "/plain", "encoding": "no-op"}, {"url_pattern": "/x", "group": "n"}]},
{"endpoint": "/merge", "method": "POST", "backend": [{"url_pattern": "/g", "method": "GET", "group": "g"}, {"url_pattern": "/p", "group": "p"}]},
{"endpoint": "/flatmap", "extra_config": {"proxy": {"flatmap_filter": [{"type": "move", "args": ["a.*.b", "a.*.z"]}, {"type": "move", "args": ["o.x", "x"]},
    {"type": "append", "args": ["k.a.*.c", "l"]}, {"type": "del", "args": ["a.*.c", "id"]}]}}, "backend": [{"url_pattern": "/list"}, {"url_pattern": "/list", "group": "k"}]},
{"endpoint": "/flatmap-backend", "backend": [{"url_pattern": "/list", "group": "g", "allow": ["o"],
    "extra_config": {"proxy": {"flatmap_filter": [{"type": "move", "args": ["a.*.c.d", "a.*.d"]}, {"type": "del", "args": ["l.*"]}]}}}]},
{"endpoint": "/flatmap-alone", "extra_config": {"proxy": {"flatmap_filter": [{"type": "del", "args": ["a"]}]}}, "backend": [{"url_pattern": "/list"}]},
{"endpoint": "/static", "extra_config": {"proxy": {"static": {"strategy": "always", "data": {"id": 1.0, "n": {"z": 1e21, "a": [1.5]}}}}}, "backend": [{"url_pattern": "/first"}]},
{"endpoint": "/static-errored", "cache_ttl": "1m", "extra_config": {"proxy": {"static": {"strategy": "errored", "data": {"s": 1}}}}, "backend": [{"url_pattern": "/gone"}]},
{"endpoint": "/static-success", "extra_config": {"proxy": {"static": {"strategy": "success", "data": {"s": 1}}}}, "backend": [{"url_pattern": "/gone"}]},
{"endpoint": "/static-incomplete", "extra_config": {"proxy": {"static": {"strategy": "incomplete", "data": {"s": 1}}}}, "backend": [{"url_pattern": "/gone"}, {"url_pattern": "/first"}]},
{"endpoint": "/static-complete", "extra_config": {"proxy": {"static": {"strategy": "complete", "data": {"s": 1}}}}, "backend": [{"url_pattern": "/gone"}, {"url_pattern": "/first"}]},
{"endpoint": "/static-raw", "output_encoding": "no-op", "extra_config": {"proxy": {"static": {"data": {"s": 1}}}}, "backend": [{"url_pattern": "/plain"}]},
{"endpoint": "/same-names", "extra_config": {"proxy": {"combiner": "none"}}, "backend": [{"url_pattern": "/list", "group": "a"}, {"url_pattern": "/first"}]}"#;

#[tokio::test]
async fn backends_work_together_as_they_do_with_krakend() {
    let backend = MockBackend::start().await;
    stub_responses(&backend);
    let mut requests = vec![
        TestRequest::post("/sequence", "a body"),
        TestRequest::post("/sequence-reads", "a body"),
        TestRequest::post("/merge", "a body"),
    ];
    requests.extend(get_requests(AGGREGATION_ENDPOINTS));
    assert_same_as_krakend(
        &backend,
        &backend.document(AGGREGATION_ENDPOINTS),
        &requests,
    )
    .await;
}

const ENCODING_ENDPOINTS: &str = r#"
{"endpoint": "/xml", "output_encoding": "xml", "backend": [{"url_pattern": "/user.xml", "encoding": "xml"}]},
{"endpoint": "/xml-in-json", "backend": [{"url_pattern": "/user.xml", "encoding": "XML", "target": "user"}]},
{"endpoint": "/xml-list", "backend": [{"url_pattern": "/user.xml", "encoding": "xml", "is_collection": true}]},
{"endpoint": "/no-xml", "backend": [{"url_pattern": "/first", "encoding": "xml"}]},
{"endpoint": "/json-in-xml", "output_encoding": "xml", "backend": [{"url_pattern": "/first"}]},
{"endpoint": "/nothing-in-xml", "output_encoding": "xml", "backend": [{"url_pattern": "/first", "allow": ["x"]}]},
{"endpoint": "/yaml", "output_encoding": "yaml", "backend": [{"url_pattern": "/list"}]},
{"endpoint": "/yaml-words", "output_encoding": "yaml", "backend": [{"url_pattern": "/first"}]},
{"endpoint": "/chosen", "output_encoding": "negotiate", "backend": [{"url_pattern": "/first"}]},
{"endpoint": "/unknown", "output_encoding": "fast-json", "backend": [{"url_pattern": "/plain", "encoding": "string"}]},
{"endpoint": "/unknown-too", "output_encoding": "nonsense", "backend": [{"url_pattern": "/first", "encoding": "nonsense"}]},
{"endpoint": "/rss", "backend": [{"url_pattern": "/feed", "encoding": "rss"}]},
{"endpoint": "/atom", "backend": [{"url_pattern": "/atom", "encoding": "rss"}]}"#;

#[tokio::test]
async fn responses_are_encoded_as_in_krakend() {
    let backend = MockBackend::start().await;
    stub_responses(&backend);
    let accepted = [
        "text/plain",
        "application/xml;q=0.1, */*",
        "application/*",
        "text/html, application/x-yaml",
        "application/yaml",
        ",",
    ];
    let mut requests: Vec<_> = accepted.map(|it| TestRequest::accept("/chosen", it)).into();
    requests.extend(get_requests(ENCODING_ENDPOINTS).map(|request| TestRequest {
        // Go serializes the fields of a feed's items in a different order.
        ignores_key_order: matches!(request.path, "/rss" | "/atom"),
        ..request
    }));
    assert_same_as_krakend(&backend, &backend.document(ENCODING_ENDPOINTS), &requests).await;
}

/// Returns one request for each GET endpoint.
fn get_requests(endpoints: &'static str) -> impl Iterator<Item = TestRequest> {
    let lines = endpoints.lines().filter(|line| {
        !line.contains(r#""method": "POST", "extra_config""#) && !line.contains(r#""/merge""#)
    });
    lines.filter_map(|line| {
        Some(TestRequest::get(
            line.strip_prefix("{\"endpoint\": \"")?.split('"').next()?,
        ))
    })
}

const SCHEMA_ENDPOINTS: &str = r#"
{"endpoint": "/user", "method": "POST", "backend": [{"url_pattern": "/u"}], "extra_config": {"validation/json-schema": {"type": "object", "required": ["name", "mail"],
    "properties": {"name": {"type": "string", "minLength": 2}, "age": {"type": "integer", "minimum": 1}, "kind": {"enum": ["a", "b"]}}, "additionalProperties": true}}}"#;

#[tokio::test]
async fn bodies_are_checked_against_schemas_as_krakend_checks_them() {
    let backend = MockBackend::start().await;
    let requests = [
        r#"{"name": "Ada", "mail": "a@b.c"}"#,
        r#"{"name": "Ada"}"#,
        r#"{}"#,
        r#"[1]"#,
        r#"{"name": "A", "mail": ""}"#,
        r#"{"name": "Ada", "mail": "", "age": "7"}"#,
        r#"{"name": "Ada", "mail": "", "age": 0}"#,
        r#"{"name": "Ada", "mail": "", "kind": "c"}"#,
        "",
    ];
    let requests = requests.map(|body| TestRequest::post("/user", body));
    let document = backend.document(SCHEMA_ENDPOINTS);
    let with_error_messages = r#"{"extra_config": {"router": {"return_error_msg": true}},"#;
    assert_same_as_krakend(
        &backend,
        &document.replacen('{', with_error_messages, 1),
        &requests,
    )
    .await;
    // Invalid JSON is rejected too, but with a different message than KrakenD's.
    let gateway = TestGateway::unconfigured();
    gateway.apply_document(&document);
    let request = hyper::Request::post(gateway.url("/user"));
    let response = send_body(&client(), request, "{\"name\": ").await;
    assert_eq!((response.status, response.body.len()), (400, 0));
}

#[tokio::test]
async fn a_shadow_gets_a_copy_and_nobody_waits_for_it() {
    let backend = MockBackend::start().await;
    let endpoint = r#"{"endpoint": "/a", "method": "POST", "timeout": "10s", "backend": [{"url_pattern": "/user"},
        {"url_pattern": "/held", "extra_config": {"proxy": {"shadow": true, "shadow_timeout": "10s"}}}]}"#;
    let gateway = TestGateway::start(&backend, endpoint);
    let request = hyper::Request::post(gateway.url("/a"));
    let response = send_body(&client(), request, "a body").await;
    assert_eq!(
        (response.status, &response.json()["name"]),
        (200, &"Ada".into())
    );
    assert_eq!(response.header("x-krakend-completed"), Some("true"));
    wait_until("the shadow is asked", || backend.request_count() == 2).await;
    let received = backend.requests.lock().clone();
    assert!(
        received
            .iter()
            .all(|it| it.method == "POST" && it.body == "a body")
    );
    backend.release.notify_waiters();
}

#[tokio::test]
async fn the_first_successful_concurrent_call_wins() {
    let backend = MockBackend::start().await;
    let endpoint = r#"{"endpoint": "/a", "timeout": "10s", "concurrent_calls": 3, "backend": [{"url_pattern": "/held"}]}"#;
    let gateway = TestGateway::start(&backend, endpoint);
    let (response, ()) = tokio::join!(gateway.get("/a"), async {
        wait_until("all are asked", || backend.request_count() == 3).await;
        backend.release.notify_one();
    });
    assert_eq!(
        (response.status, response.json()["held"].as_bool()),
        (200, Some(true))
    );
}
