//! Tests signing, verification and key lookup against the examples in the RFCs.

use std::sync::Arc;

use serde_json::{Value, json};

use super::jwk::Jwk;
use super::set::{KeyIdStrategy, KeySet};
use super::sign::SigningKey;
use super::verify::VerifyingKey;
use super::{decode, encode};
use crate::config::jws_algorithm::JwsAlgorithm;
use crate::features::{GatewayLog, PrefixedLog};

const ALGORITHMS: [&str; 13] = [
    "EdDSA", "HS256", "HS384", "HS512", "RS256", "RS384", "RS512", "ES256", "ES384", "ES512",
    "PS256", "PS384", "PS512",
];

/// The example keys and tokens from the RFCs.
fn examples() -> Vec<Value> {
    serde_json::from_str(include_str!("../../../../tests/keys/rfc.json")).unwrap()
}

fn public_key(key: &Value) -> VerifyingKey {
    let mut key = key.clone();
    key.as_object_mut().unwrap().remove("d");
    let jwk: Jwk = serde_json::from_value(key).unwrap();
    VerifyingKey::new(&jwk).unwrap_or_else(|reason| panic!("{reason}"))
}

#[test]
fn the_tokens_of_the_rfcs_verify_with_their_own_keys_and_algorithms_alone() {
    let examples = examples();
    let mut verified = Vec::new();
    for example in &examples {
        let Some(token) = example["token"].as_str() else {
            continue;
        };
        let (signed, signature) = token.rsplit_once('.').unwrap();
        let signature = decode(signature).unwrap();
        for other in &examples {
            let key = public_key(&other["key"]);
            for name in ALGORITHMS {
                let algorithm = JwsAlgorithm::from_name(name).unwrap();
                if key.verify_cached(algorithm, signed.as_bytes(), &signature) {
                    verified.push((example["source"].clone(), other["source"].clone(), name));
                }
                let changed = signed.replacen('.', "A.", 1);
                assert!(!key.verify_cached(algorithm, changed.as_bytes(), &signature));
                assert!(!key.verify_cached(algorithm, signed.as_bytes(), b""));
            }
        }
    }
    let expected = [
        ("RFC 7515, A.1", "HS256"),
        ("RFC 7515, A.2", "RS256"),
        ("RFC 7515, A.3", "ES256"),
        ("RFC 7515, A.4", "ES512"),
        ("RFC 8037, A.4", "EdDSA"),
        ("RFC 7520, 4.2", "PS384"),
        ("RFC 7520, 4.3", "ES512"),
    ];
    assert_eq!(
        verified,
        expected.map(|(source, name)| (source.into(), source.into(), name))
    );
}

#[test]
fn every_algorithm_signs_with_the_keys_of_its_kind_alone() {
    for example in examples() {
        let key = &example["key"];
        let expected = match (key["kty"].as_str().unwrap(), key["crv"].as_str()) {
            _ if key["kty"] != "oct" && key.get("d").is_none() => vec![],
            ("oct", _) => vec!["HS256", "HS384", "HS512"],
            ("RSA", _) => vec!["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"],
            (_, Some("P-256")) => vec!["ES256"],
            (_, Some("P-384")) => vec!["ES384"],
            (_, Some("P-521")) => vec!["ES512"],
            _ => vec!["EdDSA"],
        };
        let jwk: Jwk = serde_json::from_value(key.clone()).unwrap();
        let usable = ALGORITHMS.into_iter().filter(|name| {
            let algorithm = JwsAlgorithm::from_name(name).unwrap();
            let Ok(signing_key) = SigningKey::new(&jwk, algorithm) else {
                return false;
            };
            let signature = signing_key.sign(b"words").unwrap();
            assert!(
                public_key(key).verify(algorithm, b"words", &signature),
                "{name}"
            );
            true
        });
        assert_eq!(
            usable.collect::<Vec<_>>(),
            expected,
            "{}",
            example["source"]
        );
    }
}

#[test]
fn keys_are_found_by_the_configured_strategy() {
    let (short, long) = ([7_u8; 20], [9_u8; 32]);
    let hexadecimal = encode("07".repeat(20));
    let key = |kid: &str, x5t: &str| json!({"kty": "oct", "k": "AAAA", "kid": kid, "x5t": x5t, "x5t#S256": encode(long), "use": null});
    let unknown = json!({"kty": "new", "kid": "c"});
    let private = json!({"kty": "EC", "crv": "P-256", "x": "AA", "y": "AA", "d": "AA", "kid": "d"});
    let keys =
        json!({"keys": [key("a", &encode(short)), key("b", &hexadecimal), unknown, private]});
    let log = PrefixedLog::new(&Arc::new(GatewayLog::disabled()), "");
    let set = KeySet::parse(keys.to_string().as_bytes(), &log).unwrap();
    for (strategy, header, is_found) in [
        ("kid", json!({"kid": "a"}), true),
        ("kid", json!({"kid": "c"}), false),
        ("kid", json!({"kid": "d"}), false),
        ("kid", json!({}), false),
        ("x5t", json!({"x5t": encode(short)}), true),
        ("x5t", json!({"kid": "a"}), false),
        ("x5t#S256", json!({"x5t#S256": encode(long)}), true),
        ("kid_x5t", json!({"kid": "b", "x5t": encode(short)}), true),
        ("kid_x5t", json!({"kid": "b", "x5t": encode(long)}), false),
    ] {
        let strategy = KeyIdStrategy::ALL
            .iter()
            .find(|(name, _)| *name == strategy)
            .unwrap()
            .1;
        let name = strategy.id_in_header(header.as_object().unwrap());
        assert_eq!(
            set.verifying_key(strategy, &name).is_some(),
            is_found,
            "{strategy:?} {header}"
        );
    }
    assert!(KeySet::parse(b"{}", &log).is_err() && KeySet::parse(b"[]", &log).is_err());
}
