//! The keys that sign the benchmark's tokens and serve its TLS.

use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rsa::{KeyPair, PublicKeyComponents};
use rsa::pkcs8::EncodePrivateKey as _;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use serde_json::{Value, json};

pub const HS256_KEY: &str = "bm90LWEtc2VjcmV0LW9ubHktYS1iZW5jaG1hcmstMDE";
pub const ISSUER: &str = "https://id.example";

/// An RSA key of 2,048 bits, with a certificate for `localhost`.
pub struct RsaIdentity {
    key: KeyPair,
    pub jwk: Value,
    pub certificate: CertificateDer<'static>,
    /// Has the certificate and the private key.
    pub tls_file: PathBuf,
    pub public_key_file: PathBuf,
}

impl RsaIdentity {
    pub fn generate(dir: &Path) -> Result<Self> {
        let der = rsa::PrivateKey::new(&mut rand::rng(), 2_048)?.to_pkcs8_der()?;
        let key = KeyPair::from_pkcs8(der.as_bytes()).map_err(|error| anyhow!("{error}"))?;
        let signer = rcgen::KeyPair::from_pkcs8_der_and_sign_algo(
            &PrivatePkcs8KeyDer::from(der.as_bytes()),
            &rcgen::PKCS_RSA_SHA256,
        )?;
        let certificate =
            rcgen::CertificateParams::new(["localhost".to_owned()])?.self_signed(&signer)?;
        let public = PublicKeyComponents::<Vec<u8>>::from(key.public());
        let identity = Self {
            jwk: json!({
                "kty": "RSA", "kid": "rsa", "alg": "RS256", "use": "sig",
                "n": URL_SAFE_NO_PAD.encode(public.n), "e": URL_SAFE_NO_PAD.encode(public.e),
            }),
            key,
            certificate: certificate.der().clone(),
            tls_file: dir.join("rsa.pem"),
            public_key_file: dir.join("rsa-public.pem"),
        };
        std::fs::write(
            &identity.tls_file,
            certificate.pem() + &signer.serialize_pem(),
        )?;
        std::fs::write(&identity.public_key_file, signer.public_key_pem())?;
        Ok(identity)
    }

    /// Signs tokens for different users, on all cores.
    pub fn sign_tokens(&self, count: usize) -> Result<Vec<String>> {
        let threads = std::thread::available_parallelism()?.get();
        std::thread::scope(|scope| {
            let sign_share = |first: usize| {
                let users = (first..count).step_by(threads);
                scope.spawn(move || Vec::from_iter(users.map(|user| self.sign_token(user))))
            };
            let shares = Vec::from_iter((0..threads).map(sign_share));
            shares
                .into_iter()
                .flat_map(|share| share.join().unwrap_or_default())
                .collect()
        })
    }

    fn sign_token(&self, user: usize) -> Result<String> {
        let header = json!({"alg": "RS256", "kid": "rsa", "typ": "JWT"});
        let claims = json!({
            "iss": ISSUER, "aud": "api", "sub": format!("user-{user}"), "exp": 4_102_444_800_u64,
            "roles": ["reader", "buyer"], "scope": "openid profile email", "sid": hex::encode(rand::random::<[u8; 120]>()),
        });
        let signed = [header, claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let mut signature = vec![0; self.key.public().modulus_len()];
        let random = ring::rand::SystemRandom::new();
        self.key
            .sign(
                &ring::signature::RSA_PKCS1_SHA256,
                &random,
                signed.as_bytes(),
                &mut signature,
            )
            .map_err(|_| anyhow!("a token cannot be signed"))?;
        Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }
}
