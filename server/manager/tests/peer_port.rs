//! Tests that the manager port accepts only certificates of this group with the role `manager`.

use std::sync::Arc;

use krakend_cluster_manager::trust::{CertifiedRole, GroupCa, GroupSecret, role_of};
use krakend_domain::FleetName;
use krakend_proto::{
    join::SERVER_NAME,
    manager::{Envelope, Handshake, manager_peer_client::ManagerPeerClient},
    tls::{ClientAuthMode, ReloadableTls, TlsMaterial, TrustedTime},
};
use krakend_raft::{GroupConfig, GroupHandle, ManagerNode, PeerCertVerifier};
use rcgen::{CertificateParams, KeyPair};
use tokio::net::TcpListener;
use tonic::{
    Code,
    transport::{Certificate, ClientTlsConfig, Endpoint, Identity},
};
use uuid::Uuid;

/// The test certificates expire in 2100.
const NOT_AFTER_MS: u64 = 4_102_444_800_000;

struct PeerServer {
    address: String,
    ca: GroupCa,
    _dir: tempfile::TempDir,
}

fn derive_ca(digit: &str) -> GroupCa {
    let secret = GroupSecret::parse(&digit.repeat(64), "the test").expect("a secret");
    GroupCa::derive(&secret).expect("an authority")
}

fn clock() -> u64 {
    1
}

/// Serves a manager port in the same way as the real binary.
async fn serve() -> PeerServer {
    let _ = krakend_connect::crypto_provider().install_default();
    let dir = tempfile::tempdir().expect("a directory");
    let ca = derive_ca("a");
    let leaf = ca
        .issue_manager(Uuid::new_v4(), &[], NOT_AFTER_MS)
        .expect("a leaf");
    let material = TlsMaterial {
        roots_pem: ca.certificate_pem(),
        chain_pem: leaf.chain_pem,
        key_pem: leaf.key_pem,
    };
    let tls = ReloadableTls::new(&material, ClientAuthMode::Required, TrustedTime::unknown())
        .expect("usable");
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let config = GroupConfig::new(dir.path().join("data"), ManagerNode::default());
    let group = GroupHandle::open(config, Some(tls), clock)
        .await
        .expect("it opens");
    let verify: PeerCertVerifier =
        Arc::new(
            |leaf: &[u8]| match role_of(leaf).map_err(|error| error.to_string())? {
                CertifiedRole::Manager(_) => Ok(()),
                CertifiedRole::Node(id, _) => Err(format!("node {id} may not speak here")),
            },
        );
    tokio::spawn(async move {
        group
            .serve(listener, Some(verify), std::future::pending())
            .await
    });
    PeerServer {
        address,
        ca,
        _dir: dir,
    }
}

/// Sends a probe request with the given client certificate, trusting the CA `trusted`.
async fn probe(
    server: &PeerServer,
    trusted: &GroupCa,
    identity: Option<Identity>,
) -> Result<(), Code> {
    let mut tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(trusted.certificate_pem()))
        .domain_name(SERVER_NAME);
    if let Some(identity) = identity {
        tls = tls.identity(identity);
    }
    let channel = Endpoint::from_shared(format!("https://{}", server.address))
        .and_then(|it| it.tls_config(tls))
        .expect("an endpoint")
        .connect_lazy();
    let handshake = Handshake {
        protocol: 1,
        from_id: Uuid::new_v4().as_bytes().to_vec().into(),
        release: env!("CARGO_PKG_VERSION").into(),
        feature_level: krakend_domain::FEATURE_LEVEL,
        ..Handshake::default()
    };
    let request = Envelope {
        handshake: Some(handshake),
        // The format byte, followed by a probe request without an address.
        payload: vec![1, 0].into(),
    };
    let response = ManagerPeerClient::new(channel).probe(request).await;
    response.map(drop).map_err(|status| status.code())
}

/// Whether the call failed at the transport level. With TLS 1.3 the client learns that it was rejected only after its half of the
/// handshake, while it connects, writes or waits, and each case gives a different code. The service's own rejections use other
/// codes.
fn is_connection_error(response: &Result<(), Code>) -> bool {
    matches!(
        response,
        Err(Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled)
    )
}

fn manager_identity(ca: &GroupCa) -> Identity {
    let leaf = ca
        .issue_manager(Uuid::new_v4(), &[], NOT_AFTER_MS)
        .expect("a leaf");
    Identity::from_pem(leaf.chain_pem, leaf.key_pem.as_bytes())
}

fn node_identity(ca: &GroupCa) -> Identity {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let request = CertificateParams::default().serialize_request(&key);
    let request = request.and_then(|it| it.pem()).expect("a request");
    let fleet = FleetName::default_fleet();
    let chain = ca.issue_node(Uuid::new_v4(), &fleet, &request, NOT_AFTER_MS);
    Identity::from_pem(chain.expect("a certificate"), key.serialize_pem())
}

#[tokio::test]
async fn a_manager_of_the_group_is_answered() {
    let server = serve().await;
    let ours = manager_identity(&server.ca);
    assert_eq!(probe(&server, &server.ca, Some(ours)).await, Ok(()));
}

#[tokio::test]
async fn a_node_is_refused_although_its_certificate_is_the_groups() {
    let server = serve().await;
    let node = node_identity(&server.ca);
    let response = probe(&server, &server.ca, Some(node)).await;
    assert_eq!(response, Err(Code::PermissionDenied));
}

#[tokio::test]
async fn clients_with_a_foreign_certificate_or_none_get_no_connection() {
    let server = serve().await;
    let other = derive_ca("b");
    let outsider = probe(&server, &server.ca, Some(manager_identity(&other))).await;
    assert!(is_connection_error(&outsider), "{outsider:?}");
    let anonymous = probe(&server, &server.ca, None).await;
    assert!(is_connection_error(&anonymous), "{anonymous:?}");
    // Conversely, a client rejects a server whose certificate is not signed by the CA that it trusts.
    let ours = manager_identity(&server.ca);
    let untrusted_server = probe(&server, &other, Some(ours)).await;
    assert!(
        is_connection_error(&untrusted_server),
        "{untrusted_server:?}"
    );
}
