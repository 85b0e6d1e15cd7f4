//! Tests of the buffer budget. It is process-wide, so these tests run in a process of their own, one at a time.

use std::net::SocketAddr;
use std::time::Duration;

use krakend_gateway::{
    BufferLimits, CheckStrictness, ConnectionLimits, Engine, GatewayStatistics, PortSettings,
    Server, buffered_bytes, listen, parse,
};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, MutexGuard};

const BUDGET_BYTES: usize = 8 << 20;
const BODY_BYTES: usize = 1 << 20;

async fn lock_budget() -> MutexGuard<'static, ()> {
    static LOCK: Mutex<()> = Mutex::const_new(());
    let guard = LOCK.lock().await;
    let limits = BufferLimits {
        max_buffer_bytes: BUDGET_BYTES,
        ..BufferLimits::DEFAULT
    };
    limits.install();
    wait_until_nothing_is_buffered().await;
    guard
}

async fn wait_until_nothing_is_buffered() {
    let waiting = async {
        while buffered_bytes() > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let result = tokio::time::timeout(Duration::from_secs(30), waiting).await;
    result.expect("all memory returns to the budget");
}

fn start_gateway(document: &Value) -> Server {
    let engine = Engine::new(GatewayStatistics::new());
    let config = parse(document.to_string().as_bytes(), CheckStrictness::Strict);
    engine.apply(config.unwrap().0.into()).unwrap();
    let listener = listen(([127, 0, 0, 1], 0).into()).unwrap();
    Server::start(
        listener,
        engine,
        PortSettings::default(),
        ConnectionLimits::DEFAULT,
    )
    .unwrap()
}

/// Responds to every request with this status and body.
async fn fixed_backend(status: u16, body: &str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let length = body.len();
    let response = format!(
        "HTTP/1.1 {status} OK\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            stream.read_u8().await.unwrap();
            stream.write_all(response.as_bytes()).await.unwrap();
            // Closing a socket with unread data would reset the connection.
            let _ = stream.read_to_end(&mut Vec::new()).await;
        }
    });
    address
}

/// Serves one request through an endpoint with these backends, and returns the whole response.
async fn fetch(backends: Value, extra_config: Value) -> String {
    fetch_endpoint(json!({"endpoint": "/", "backend": backends, "extra_config": extra_config}))
        .await
}

async fn fetch_endpoint(endpoint: Value) -> String {
    let server = start_gateway(&json!({
        "version": 3, "timeout": "1h", "extra_config": {"router": {"return_error_msg": true}},
        "endpoints": [endpoint],
    }));
    let mut client = TcpStream::connect(server.local_addr()).await.unwrap();
    client.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
    let mut response = String::new();
    client.read_to_string(&mut response).await.unwrap();
    wait_until_nothing_is_buffered().await;
    response
}

#[track_caller]
fn assert_exceeds_budget(response: &str) {
    let start = &response[..response.len().min(400)];
    assert!(!start.starts_with("HTTP/1.0 200"), "{start}");
    assert!(start.contains("max_buffer_bytes"), "{start}");
}

/// About 1 MB of JSON: a list `a` of 60,000 objects, and a member `b`.
fn long_list() -> String {
    json!({"a": vec![json!({"id": 1, "v": "x"}); 60_000], "b": 1}).to_string()
}

/// Serves a POST, and responds to a GET with a download that never ends.
async fn stalling_backend() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let mut open = Vec::new();
        while let Ok((mut stream, _)) = listener.accept().await {
            let response = if stream.read_u8().await.unwrap() == b'P' {
                stream.read_exact(&mut vec![0; BODY_BYTES]).await.unwrap();
                "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}".to_owned()
            } else {
                format!("HTTP/1.1 200 OK\r\n\r\n{}", "a".repeat(BODY_BYTES))
            };
            stream.write_all(response.as_bytes()).await.unwrap();
            open.push(stream);
        }
    });
    address
}

#[tokio::test]
async fn copies_for_a_cache_and_for_a_frozen_shadow_take_at_most_half_of_the_budget() {
    let _budget = lock_budget().await;
    let frozen = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let shadow = json!({"url_pattern": "/", "host": [frozen.local_addr().unwrap()], "extra_config": {"proxy": {"shadow": true}}});
    let document = json!({"version": 3, "timeout": "1h", "host": [stalling_backend().await], "endpoints": [
        {"endpoint": "/", "output_encoding": "no-op", "backend": [{"url_pattern": "/", "extra_config": {"qos/http-cache": {}}}]},
        {"endpoint": "/", "method": "POST", "backend": [{"url_pattern": "/"}, shadow]},
    ]});
    let server = start_gateway(&document);

    let download = "GET / HTTP/1.0\r\n\r\n".to_owned();
    let upload = format!(
        "POST / HTTP/1.0\r\nContent-Length: {BODY_BYTES}\r\n\r\n{}",
        "a".repeat(BODY_BYTES)
    );
    let mut clients = Vec::new();
    for (request, response_bytes) in [(download, BODY_BYTES), (upload, 20)] {
        for _ in 0..10 {
            let mut client = TcpStream::connect(server.local_addr()).await.unwrap();
            client.write_all(request.as_bytes()).await.unwrap();
            let mut response = vec![0; response_bytes];
            client.read_exact(&mut response).await.unwrap();
            assert!(response.starts_with(b"HTTP/1.0 200"));
            clients.push(client);
            assert!(buffered_bytes() <= BUDGET_BYTES / 2, "{}", buffered_bytes());
        }
        assert!(buffered_bytes() >= BODY_BYTES, "copies are made");
    }
}

#[tokio::test]
async fn flatmaps_and_scripts_count_the_parts_of_a_response_that_they_access() {
    let _budget = lock_budget().await;
    let host = fixed_backend(200, &long_list()).await;
    let flatmap = |path| json!({"proxy": {"flatmap_filter": [{"type": "del", "args": [path]}]}});
    let script = |code| {
        let post = format!("local data = response.load():data(); {code}");
        json!({"modifier/lua-backend": {"post": post}})
    };
    let walk = "local a = data:get('a'); for i = 0, a:len() - 1 do a:get(i):get('v') end";
    let backend = |extra| json!([{"url_pattern": "/", "host": [host], "extra_config": extra}]);
    for costly in [
        flatmap("a.*.v"),
        script(walk),
        script("local all = {}; for i = 1, 2000000 do all[i] = i end"),
        script("for i = 1, 100000 do data:keys() end"),
    ] {
        assert_exceeds_budget(&fetch(backend(costly), json!({})).await);
    }
    for cheap in [flatmap("b"), script("data:del('b')")] {
        assert!(
            fetch(backend(cheap), json!({}))
                .await
                .ends_with(r#""v":"x"}]}"#)
        );
    }
    let response = fetch(backend(script("data:set('b', 2)")), json!({})).await;
    assert!(response.ends_with(r#""v":"x"}],"b":2}"#));
}

#[tokio::test]
async fn every_step_that_splits_a_wide_object_counts_its_members() {
    let _budget = lock_budget().await;
    let members = (0..60_000).map(|it| (format!("{it:05x}"), json!(0)));
    let wide = Value::Object(members.collect()).to_string();
    let nested = fixed_backend(200, &format!(r#"{{"a":{wide}}}"#)).await;
    let (wide, small) = (
        fixed_backend(200, &wide).await,
        fixed_backend(200, "{}").await,
    );
    let backend = |host| json!({"url_pattern": "/", "host": [host]});
    let response = fetch(json!([backend(wide)]), json!({})).await;
    assert!(response.starts_with("HTTP/1.0 200"));
    let denying = json!({"url_pattern": "/", "host": [wide], "deny": ["x"]});
    let referring = json!({"url_pattern": "/{resp0_a.x}", "host": [small]});
    let fixed = json!({"proxy": {"static": {"strategy": "always", "data": {"x": 1}}}});
    for (backends, extra_config) in [
        (json!([denying]), json!({})),
        (json!([backend(wide), backend(small)]), json!({})),
        (json!([backend(wide)]), fixed),
        (
            json!([backend(nested), referring]),
            json!({"proxy": {"sequential": true}}),
        ),
    ] {
        assert_exceeds_budget(&fetch(backends, extra_config).await);
    }
}

#[tokio::test]
async fn text_that_grows_when_it_is_escaped_is_counted() {
    let _budget = lock_budget().await;
    let text = format!(r#"{{"a":"{}"}}"#, "<".repeat(2 * BODY_BYTES));
    let details = json!({"backend/http": {"return_error_details": "e"}});
    for (status, encoding) in [(200, "json"), (200, "string"), (500, "json")] {
        let host = fixed_backend(status, &text).await;
        let backend = json!({"url_pattern": "/", "host": [host], "encoding": encoding, "extra_config": details});
        assert_exceeds_budget(&fetch(json!([backend]), json!({})).await);
    }
}

#[tokio::test]
async fn markup_that_is_far_longer_than_its_data_is_counted() {
    let _budget = lock_budget().await;
    let long_name = json!({"n".repeat(7_000): vec![0; 3_000]});
    let deep_text = (0..400).fold(json!("a\n".repeat(20_000)), |it, _| json!({"a": it}));
    for (encoding, data) in [("xml", long_name), ("yaml", deep_text)] {
        let host = fixed_backend(200, &data.to_string()).await;
        let backend = json!({"url_pattern": "/", "host": [host]});
        let endpoint = json!({"endpoint": "/", "output_encoding": encoding, "backend": [backend]});
        assert_exceeds_budget(&fetch_endpoint(endpoint).await);
    }
}

#[tokio::test]
async fn a_limit_of_the_gateway_never_causes_an_unfiltered_partial_response() {
    let _budget = lock_budget().await;
    let user = fixed_backend(200, r#"{"secret":1}"#).await;
    let orders = fixed_backend(200, &long_list()).await;
    let flatmap = |path| json!([{"type": "del", "args": [path]}]);
    let fallback = json!({"strategy": "errored", "data": {"a": []}});
    let walk = "local a = response.load():data():get('a'); for i = 0, a:len() - 1 do a:get(i) end";
    for costly in [
        json!({"proxy": {"flatmap_filter": flatmap("a.*.v")}}),
        json!({"proxy": {"flatmap_filter": flatmap("a.*.v"), "static": fallback}}),
        json!({"modifier/lua-backend": {"post": walk}}),
    ] {
        for is_sequential in [false, true] {
            let backends = json!([
                {"url_pattern": "/", "host": [user]},
                {"url_pattern": "/", "host": [orders], "extra_config": costly},
            ]);
            let filter = json!({"proxy": {"sequential": is_sequential, "flatmap_filter": flatmap("secret")}});
            assert_exceeds_budget(&fetch(backends, filter).await);
        }
    }
}

#[tokio::test]
async fn a_long_error_response_reaches_the_client_whole() {
    let _budget = lock_budget().await;
    let text = "e".repeat(BODY_BYTES);
    let extra_config = json!({"backend/http": {"return_error_code": true}});
    let backend = json!({"url_pattern": "/", "host": [fixed_backend(404, &text).await], "extra_config": extra_config});
    assert!(fetch(json!([backend]), json!({})).await.ends_with(&text));
}

#[tokio::test]
async fn a_deeply_nested_value_can_be_a_parameter_of_the_next_backend() {
    let _budget = lock_budget().await;
    let deep = format!(r#"{{"a":{}{}}}"#, "[".repeat(9_999), "]".repeat(9_999));
    let (first, second) = (
        fixed_backend(200, &deep).await,
        fixed_backend(200, "{}").await,
    );
    let backends = json!([{"url_pattern": "/", "host": [first]}, {"url_pattern": "/{resp0_a}", "host": [second]}]);
    let response = fetch(backends, json!({"proxy": {"sequential": true}})).await;
    assert!(response.starts_with("HTTP/1.0 200"));
}
