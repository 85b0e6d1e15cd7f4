//! Tests X.509 version 1 and self-signed certificates, which Go accepts and rustls rejects by default.

use std::path::PathBuf;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use krakend_gateway::PortSettings;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, PublicKeyData as _, SigningKey as _,
};
use serde_json::{Value, json};
use tempfile::TempDir;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::support::*;

type CertificateAuthority = CertifiedIssuer<'static, KeyPair>;

const FAR_FUTURE: &str = "20990101000000Z";
const CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

fn self_signed(
    name: &str,
    is_ca: IsCa,
    usages: &[ExtendedKeyUsagePurpose],
) -> CertificateAuthority {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = is_ca;
    params.extended_key_usages = usages.to_vec();
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    CertifiedIssuer::self_signed(params, key).unwrap()
}

fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let [high, low] = u16::try_from(content.len()).unwrap().to_be_bytes();
    let header = match (high, low) {
        (0, ..0x80) => vec![tag, low],
        (0, _) => vec![tag, 0x81, low],
        _ => vec![tag, 0x82, high, low],
    };
    [header, content].concat()
}

/// The PEM files of a certificate and its key.
struct CertificateFiles {
    certificate: PathBuf,
    key: PathBuf,
    _directory: TempDir,
}

impl CertificateFiles {
    fn new(certificate: &[u8], key: &KeyPair) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let identity = Self {
            certificate: directory.path().join("certificate.pem"),
            key: directory.path().join("key.pem"),
            _directory: directory,
        };
        let body = BASE64_STANDARD.encode(certificate);
        let pem = format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n");
        std::fs::write(&identity.certificate, pem).unwrap();
        std::fs::write(&identity.key, key.serialize_pem()).unwrap();
        identity
    }

    fn of(ca: &CertificateAuthority) -> Self {
        Self::new(ca.der(), ca.key())
    }

    /// Builds an X.509 version 1 certificate by hand, because rcgen cannot generate one.
    fn v1(issuer: &CertificateAuthority, not_after: &str) -> Self {
        const ECDSA_WITH_SHA256: &[u8] = &[0x30, 10, 6, 8, 0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 2];
        let key = KeyPair::generate().unwrap();
        let (_, parsed) = X509Certificate::from_der(issuer.der()).unwrap();
        let not_before = der(0x18, &[b"20000101000000Z"]);
        let validity = der(0x30, &[&not_before, &der(0x18, &[not_after.as_bytes()])]);
        let fields: [&[u8]; 6] = [
            &[2, 1, 1],
            ECDSA_WITH_SHA256,
            parsed.subject().as_raw(),
            &validity,
            &der(0x30, &[]),
            &key.subject_public_key_info(),
        ];
        let signed = der(0x30, &fields);
        let signature = der(3, &[&[0], &issuer.key().sign(&signed).unwrap()]);
        Self::new(&der(0x30, &[&signed, ECDSA_WITH_SHA256, &signature]), &key)
    }
}

/// The status of a request through a gateway whose backend is `server`.
async fn request_status(server: &TestGateway, client: &CertificateFiles, version: &str) -> u16 {
    let client_cert = json!({"certificate": client.certificate, "private_key": client.key});
    let host = format!("https://{}", server.server.local_addr());
    let document = json!({
        "version": 3,
        "client_tls": {
            "allow_insecure_connections": true, "client_certs": [client_cert],
            "min_version": version, "max_version": version,
        },
        "endpoints": [{"endpoint": "/", "timeout": "20s", "backend": [{"host": [host], "url_pattern": "/user"}]}],
    });
    let gateway = TestGateway::unconfigured();
    gateway.apply_document(&document.to_string());
    gateway.get("/").await.status
}

fn port(tls: &Value) -> Result<PortSettings, String> {
    PortSettings::load(json!({ "tls": tls }).as_object().unwrap())
        .map_err(|error| error.to_string())
}

#[tokio::test]
async fn version_1_and_self_signed_certificates_are_accepted_only_if_they_are_trusted() {
    let ca = self_signed("authority", CA, &[]);
    let listed = self_signed("client", CA, &[]);
    let for_servers = self_signed("servers", CA, &[ExtendedKeyUsagePurpose::ServerAuth]);
    let non_ca = self_signed("leaf", IsCa::ExplicitNoCa, &[]);
    let same_name = self_signed("authority", CA, &[]);
    let trusted = [&ca, &listed, &for_servers, &non_ca].map(CertificateFiles::of);
    let identity = CertificateFiles::v1(&ca, FAR_FUTURE);

    let backend = MockBackend::start().await;
    let endpoint = r#"{"endpoint": "/user", "backend": [{"url_pattern": "/user"}]}"#;
    let server = TestGateway::start(&backend, endpoint);
    let tls = json!({
        "public_key": identity.certificate, "private_key": identity.key, "min_version": "TLS12",
        "enable_mtls": true, "disable_system_ca_pool": true,
        "ca_certs": trusted.each_ref().map(|it| &it.certificate),
    });
    server.server.set_port_settings(port(&tls).unwrap());

    for (case, client, expected) in [
        ("version 1", CertificateFiles::v1(&ca, FAR_FUTURE), 200),
        ("self-signed and listed", CertificateFiles::of(&listed), 200),
        ("expired", CertificateFiles::v1(&ca, "20010101000000Z"), 500),
        (
            "other key",
            CertificateFiles::v1(&same_name, FAR_FUTURE),
            500,
        ),
        ("not listed", CertificateFiles::of(&same_name), 500),
        ("for servers", CertificateFiles::of(&for_servers), 500),
        (
            "CA for servers",
            CertificateFiles::v1(&for_servers, FAR_FUTURE),
            500,
        ),
        ("no CA", CertificateFiles::v1(&non_ca, FAR_FUTURE), 500),
    ] {
        for version in ["TLS12", "TLS13"] {
            let status = request_status(&server, &client, version).await;
            assert_eq!(status, expected, "{case}, {version}");
        }
    }
}

#[test]
fn a_version_1_certificate_needs_its_own_key() {
    let ca = self_signed("authority", CA, &[]);
    let [identity, other] = [(); 2].map(|()| CertificateFiles::v1(&ca, FAR_FUTURE));
    let tls = json!({"public_key": identity.certificate, "private_key": other.key});
    let error = port(&tls).err().unwrap();
    assert!(error.contains("is not the key of"), "{error}");
}
