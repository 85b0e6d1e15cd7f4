//! Tests backends that close a pooled connection while a request is in flight.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty};
use hyper::Request;
use krakend_gateway::{ConnectionPool, ConnectionReuse};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

use crate::raw::{TEST_TIMEOUT, read_head};
use crate::support::*;

/// Starts a backend that responds to the first request of each connection, and closes the connection on the second. It counts all
/// requests.
async fn closing_backend() -> (std::net::SocketAddr, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, request_count) = (
        listener.local_addr().unwrap(),
        Arc::new(AtomicUsize::new(0)),
    );
    let counter = request_count.clone();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let counter = counter.clone();
            tokio::spawn(async move {
                if read_head(&mut stream).await.is_some() {
                    counter.fetch_add(1, Ordering::SeqCst);
                    let response = b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}";
                    stream.write_all(response).await.unwrap();
                }
                if read_head(&mut stream).await.is_some() {
                    counter.fetch_add(1, Ordering::SeqCst);
                }
            });
        }
    });
    (address, request_count)
}

fn endpoints(address: std::net::SocketAddr) -> String {
    let endpoint = |method: &str| {
        format!(
            r#"{{"endpoint": "/x", "method": "{method}", "backend": [{{"url_pattern": "/", "host": ["{address}"]}}]}}"#
        )
    };
    ["GET", "POST", "PUT", "DELETE"].map(endpoint).join(",")
}

#[tokio::test]
async fn a_request_that_can_be_repeated_survives_a_stale_connection() {
    let (address, request_count) = closing_backend().await;
    let gateway = TestGateway::start(&MockBackend::start().await, &endpoints(address));
    // Reuse one client: its connection stays on one core, and so uses that core's pooled backend connection.
    let client = client();
    let get_status = async || send(&client, Request::get(gateway.url("/x"))).await.status;
    assert_eq!(get_status().await, 200);
    // This request goes out on the pooled connection, which the backend closes, and is retried on a new one.
    assert_eq!(get_status().await, 200);
    assert_eq!(request_count.load(Ordering::SeqCst), 3);
    let backend = &gateway.statistics.snapshot().backends[0];
    assert_eq!((backend.calls, backend.errors), (2, 0));
}

#[tokio::test]
async fn a_safe_request_is_replayed_once_although_the_pool_is_full_of_stale_connections() {
    let (address, request_count) = closing_backend().await;
    let backend = serde_json::json!({"url_pattern": "/", "host": [address.to_string()]});
    let three = serde_json::json!({"endpoint": "/three", "backend": [backend, backend, backend]});
    let all = format!("{}, {three}", endpoints(address));
    let (gateway, client) = (
        TestGateway::start(&MockBackend::start().await, &all),
        client(),
    );
    for path in ["/three", "/x"] {
        let response = send(&client, Request::get(gateway.url(path))).await;
        assert_eq!(response.status, 200, "{path}");
    }
    // Three calls fill the pool. The next meets one stale connection, and is replayed on a new one.
    assert_eq!(request_count.load(Ordering::SeqCst), 5);
}

#[tokio::test]
async fn a_request_that_may_have_had_its_effect_is_not_repeated() {
    for method in ["POST", "PUT", "DELETE"] {
        let (address, request_count) = closing_backend().await;
        let gateway = TestGateway::start(&MockBackend::start().await, &endpoints(address));
        let client = client();
        let response = send(&client, Request::get(gateway.url("/x"))).await;
        assert_eq!(response.status, 200);
        let request = Request::builder().method(method).uri(gateway.url("/x"));
        let status = send(&client, request).await.status;
        assert_eq!(
            (status, request_count.load(Ordering::SeqCst)),
            (500, 2),
            "{method}"
        );
    }
}

#[tokio::test]
async fn a_post_to_an_authentication_service_is_repeated() {
    let (address, _) = closing_backend().await;
    let backend = MockBackend::start().await;
    let options =
        serde_json::json!({"url": format!("http://{address}"), "method": "POST", "timeout": "30s"});
    let endpoint = serde_json::json!({"extra_config": {"krakend-node/forward-auth": options}});
    let gateway = TestGateway::with_endpoint(backend.address, endpoint);
    let client = client();
    for _ in 0..2 {
        assert_eq!(
            send(&client, Request::get(gateway.url("/a"))).await.status,
            200
        );
    }
}

#[tokio::test]
async fn a_surplus_response_that_the_runtime_has_not_seen_yet_is_discarded() {
    use std::io::Write as _;

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let pool = ConnectionPool::local(TEST_TIMEOUT, TEST_TIMEOUT);
    let response = |body: &str| format!("HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\n{body}");
    let get = async || {
        let request = Request::get(&url).body(Empty::<Bytes>::new()).unwrap();
        let (head, body) = request.into_parts();
        let response = pool.request(&head, body, ConnectionReuse::Pooled).await;
        let body = response.unwrap().into_body();
        body.collect().await.unwrap().to_bytes()
    };
    let respond = async |body| {
        let (mut stream, _) = listener.accept().await.unwrap();
        read_head(&mut stream).await;
        stream.write_all(response(body).as_bytes()).await.unwrap();
        stream.into_std().unwrap()
    };
    let (_, mut first) = tokio::join!(get(), respond("alice"));
    // Block the thread as a long computation would, so that the runtime does not notice the surplus response.
    first.write_all(response("extra").as_bytes()).unwrap();
    std::thread::sleep(std::time::Duration::from_millis(20));
    let respond_and_wait = async {
        let _open = respond("bob's").await;
        std::future::pending().await
    };
    let body = tokio::select! { body = get() => body, never = respond_and_wait => never };
    assert_eq!(body, "bob's");
}
