//! Tests accepting the PROXY protocol from trusted load balancers.

use krakend_gateway::PortSettings;
use proxy_header::{ProxiedAddress, ProxyHeader, Tlv};
use serde_json::json;
use tokio::io::AsyncWriteExt as _;

use crate::raw::{read_to_end, status};
use crate::support::{MockBackend, TestGateway};

const VERSION_1: &[u8] = b"PROXY TCP4 203.0.113.7 10.0.0.1 40000 80\r\n";
const REQUEST: &[u8] = b"GET /a HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";

fn gateway_trusting(network: &str, backend: &MockBackend) -> TestGateway {
    let gateway = TestGateway::with_endpoint(backend.address, json!({}));
    gateway.server.set_port_settings(
        PortSettings::default().with_proxy_protocol_from(&[network.parse().unwrap()]),
    );
    gateway
}

async fn send(gateway: &TestGateway, bytes: &[u8], piece_bytes: usize) -> u16 {
    let mut stream = gateway.write("").await;
    stream.set_nodelay(true).unwrap();
    for piece in bytes.chunks(piece_bytes) {
        stream.write_all(piece).await.unwrap();
    }
    status(&read_to_end(&mut stream).await)
}

fn version_2(header: &ProxyHeader<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    header.encode_v2(&mut bytes).unwrap();
    bytes
}

#[tokio::test]
async fn a_trusted_balancer_names_the_client_in_either_version() {
    let backend = MockBackend::start().await;
    let gateway = gateway_trusting("127.0.0.0/8", &backend);
    let address = ProxiedAddress::stream(
        "[2001:db8::7]:4000".parse().unwrap(),
        "[::1]:80".parse().unwrap(),
    );
    let long = ProxyHeader::with_tlvs(Some(address), [Tlv::Noop(2_000)]);
    for (header, client) in [
        (VERSION_1.to_vec(), "203.0.113.7"),
        (version_2(&long), "2001:db8::7"),
        (version_2(&ProxyHeader::with_local()), "127.0.0.1"),
        (b"PROXY UNKNOWN\r\n".to_vec(), "127.0.0.1"),
    ] {
        for piece_bytes in [1, 10_000] {
            assert_eq!(
                send(&gateway, &[&header, REQUEST].concat(), piece_bytes).await,
                200
            );
            assert_eq!(backend.last_request().headers["x-forwarded-for"], client);
        }
    }
}

#[tokio::test]
async fn only_a_balancer_may_send_the_header_and_it_must_except_for_a_health_check() {
    let backend = MockBackend::start().await;
    let (balanced, direct) = (
        gateway_trusting("127.0.0.1/32", &backend),
        gateway_trusting("10.0.0.0/8", &backend),
    );
    assert!(
        balanced
            .exchange("GET /a", "")
            .await
            .contains("expects the PROXY protocol")
    );
    assert_eq!(status(&balanced.exchange("GET /__health", "").await), 200);
    for header in [VERSION_1, &version_2(&ProxyHeader::with_local())] {
        assert_eq!(
            send(&direct, &[header, REQUEST].concat(), 10_000).await,
            400
        );
    }
    let counted = direct.statistics.snapshot().endpoints;
    assert_eq!(counted[0].status, [(400, 2)].into());
    assert_eq!(backend.request_count(), 0);
    assert_eq!(send(&direct, REQUEST, 10_000).await, 200);
}
