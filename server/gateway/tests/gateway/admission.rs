//! Fair admission of HTTP/2 streams, and the cause of a shed request. The node's tests cover HTTP/1 with both gateways.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::Request;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use krakend_gateway::ConnectionLimits;
use krakend_gateway::samples::{FailureKind, SampleDetail, SampleOptions, SampleQuery};
use serde_json::json;
use tokio::io::AsyncWriteExt as _;

use crate::raw::read_head;
use crate::raw_http2::{
    RST_STREAM, await_stream, begin_upload, read_frame, responded, write_frame,
};
use crate::support::{MockBackend, TestGateway, wait_until};

#[tokio::test]
async fn the_streams_of_one_connection_count_and_a_shed_request_names_its_backend() {
    let hanging = MockBackend::start().await;
    let limits = ConnectionLimits {
        max_connections: 40,
        ..ConnectionLimits::DEFAULT
    };
    let endpoint = json!({"timeout": "60s", "backend": [{"url_pattern": "/held"}]});
    let gateway =
        TestGateway::with_limits(limits, &json!({"use_h2c": true}), hanging.address, endpoint);
    let sampler = gateway.statistics.sampler();
    sampler.enable(SampleOptions {
        detail: SampleDetail::Full,
        slow_threshold: Duration::MAX,
    });
    let client = Client::builder(TokioExecutor::new())
        .http2_only(true)
        .build_http();
    let mut admitted = Vec::new();
    let shed = loop {
        let request = Request::get(gateway.url("/a")).body(Full::<Bytes>::default());
        let mut response = tokio::spawn(client.request(request.unwrap()));
        tokio::select! {
            () = wait_until("the call arrives", || hanging.request_count() > admitted.len()) => {}
            response = &mut response => break response.unwrap().unwrap(),
        }
        admitted.push(response);
        assert!(admitted.len() < 39);
    };

    assert_eq!(shed.status(), 503);
    assert!(admitted.len() > 30, "{}", admitted.len());
    let failures = || sampler.search(&SampleQuery::default()).failures;
    wait_until("the cause is counted", || !failures().is_empty()).await;
    let cause = &failures()[0].cause;
    assert_eq!(cause.failure, Some(FailureKind::Shed));
    assert_eq!(cause.host, format!("http://{}", hanging.address));
    hanging.release.notify_waiters();
    for response in admitted {
        hanging.release.notify_one();
        assert_eq!(response.await.unwrap().unwrap().status(), 200);
    }
}

#[tokio::test]
async fn a_refused_upload_is_not_reset_together_with_its_response() {
    const PING: u8 = 6;
    let backend = MockBackend::start().await;
    let endpoint = json!({"method": "POST", "extra_config": {"krakend-node/ip-filter": {"CIDR": ["127.0.0.0/8"], "allow": false}}});
    let root = json!({"use_h2c": true});
    let gateway =
        TestGateway::with_limits(ConnectionLimits::DEFAULT, &root, backend.address, endpoint);
    // The stream is reset after half a second, which a busy machine may need for one attempt.
    for _ in 0..20 {
        let mut client = begin_upload(&gateway).await;
        assert_eq!(await_stream(&mut client, 1).await, responded(403));
        tokio::time::sleep(Duration::from_millis(100)).await;
        let mut kinds = Vec::new();
        for _ in 0..3 {
            write_frame(&mut client, PING, 0, 0, &[0; 8]).await;
            kinds.push(read_frame(&mut client).await.0);
            while kinds.last() != Some(&PING) {
                kinds.push(read_frame(&mut client).await.0);
            }
        }
        if !kinds.contains(&RST_STREAM) {
            return;
        }
    }
    panic!("the reset always came at once");
}

#[tokio::test]
async fn idle_connections_get_no_request_of_an_open_one_shed() {
    let backend = MockBackend::start().await;
    let limits = ConnectionLimits {
        max_connections: 40,
        ..ConnectionLimits::DEFAULT
    };
    let endpoint = json!({"timeout": "60s", "backend": [{"url_pattern": "/held"}]});
    let gateway = TestGateway::with_limits(limits, &json!({}), backend.address, endpoint);
    let mut pool = Vec::new();
    for _ in 0..39 {
        let mut client = gateway
            .write("HEAD /none HTTP/1.1\r\nHost: x\r\n\r\n")
            .await;
        read_head(&mut client).await.unwrap();
        pool.push(client);
    }
    for client in pool.iter_mut().rev().take(15) {
        client
            .write_all(b"GET /a HTTP/1.1\r\nHost: x\r\n\r\n")
            .await
            .unwrap();
    }
    wait_until("all calls arrive", || backend.request_count() == 15).await;
}
