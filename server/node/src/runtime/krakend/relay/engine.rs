//! The `auth/revoker` listener for the embedded engine, which does not open that port itself.

use std::sync::Arc;
use std::time::Duration;

use krakend_gateway::Engine;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::super::listeners::ExtraListener;
use super::rpc::{self, RevocationFilter};
use super::{MAX_CONNECTIONS, RETRY_INTERVAL, bind_with_retry};

const NAMESPACE: &str = "auth/revoker";

/// Serves KrakenD's token revocation RPCs on behalf of the embedded engine.
#[derive(Default)]
pub(crate) struct EmbeddedRevokerListener {
    open: Mutex<Option<(u16, DropGuard)>>,
}

impl EmbeddedRevokerListener {
    /// Opens, moves or closes the listener to match the engine's configuration.
    pub(crate) fn reconfigure(&self, engine: &Engine) {
        let port = port(engine);
        let mut open = self.open.lock();
        if open.as_ref().map(|(port, _)| *port) == port {
            return;
        }
        *open = port.map(|port| {
            let closing = CancellationToken::new();
            let listening = listen(port, engine.clone(), closing.clone());
            tokio::spawn(closing.clone().run_until_cancelled_owned(listening));
            (port, closing.drop_guard())
        });
    }

    pub(crate) fn close(&self) {
        *self.open.lock() = None;
    }
}

fn port(engine: &Engine) -> Option<u16> {
    let config = engine.config()?;
    let options = config.extra.get(NAMESPACE)?.as_object()?;
    let port = options
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case("port"))?;
    port.1.as_u64()?.try_into().ok()
}

async fn listen(port: u16, engine: Engine, closing: CancellationToken) {
    let listener = ExtraListener {
        namespace: NAMESPACE,
        host: String::new(),
        port,
        revocation_ttl: Duration::ZERO,
    };
    let bound = bind_with_retry(&listener).await;
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
        let Ok((client, _)) = bound.accept().await else {
            tokio::time::sleep(RETRY_INTERVAL).await;
            continue;
        };
        let engine = engine.clone();
        tokio::spawn(closing.clone().run_until_cancelled_owned(async move {
            let _permit = permit;
            if let Err(error) = rpc::serve(client, RevocationFilter::Engine(engine)).await {
                tracing::debug!(target: "gateway", %error, "a connection to auth/revoker ended");
            }
        }));
    }
}

#[cfg(test)]
mod tests {
    use krakend_gateway::{CheckStrictness, GatewayStatistics, parse};
    use serde_json::json;

    use super::super::rpc::{ADD, CHECK, RevokerClient, UNION};
    use super::*;
    use krakend_gateway::gob::GobEncoder;

    #[tokio::test]
    async fn a_client_of_krakend_s_revoker_also_works_with_the_embedded_engine() {
        let port = krakend_test_ports::reserve();
        let guarded = json!({
            "endpoint": "/a",
            "backend": [{"url_pattern": "/", "host": ["http://127.0.0.1:10"]}],
            "extra_config": {"auth/validator": {"alg": "RS256", "jwk_url": "https://127.0.0.1:10/keys"}},
        });
        let document = json!({
            "version": 3, "endpoints": [guarded],
            "extra_config": {"auth/revoker": {
                "N": 100, "P": 0.001, "TTL": 60, "hash_name": "optimal", "port": port, "token_keys": ["jti"],
            }},
        });
        let parsed = parse(document.to_string().as_bytes(), CheckStrictness::Strict);
        let (config, _) = parsed.unwrap_or_else(|report| panic!("{report}"));
        let engine = Engine::new(GatewayStatistics::new());
        engine.apply(Arc::new(config)).unwrap();
        let revoker = EmbeddedRevokerListener::default();
        revoker.reconfigure(&engine);
        let mut client = loop {
            match RevokerClient::connect(port).await {
                Ok(client) => break client,
                Err(_) => tokio::task::yield_now().await,
            }
        };
        let claims = |claims: &[&str]| {
            let input = GobEncoder::default().uint(1).uint(claims.len() as u64);
            claims
                .iter()
                .fold(input, |input, claim| input.bytes(claim.as_bytes()))
                .uint(0)
                .0
        };
        let added = client
            .call(ADD, &claims(&["jti-a", "jti-b"]))
            .await
            .unwrap();
        // Gob stores the sign in the lowest bit, so the count 2 is encoded as 4.
        assert_eq!(added, Ok(vec![1, 4, 0]));
        let checked = client
            .call(CHECK, &claims(&["jti-a", "jti-c"]))
            .await
            .unwrap();
        assert_eq!(checked, Ok(vec![1, 2, 1, 0, 0]));
        assert!(engine.is_revoked(b"jti-b") && !engine.is_revoked(b"jti-c"));
        assert!(client.call(UNION, &[0]).await.unwrap().is_err());
    }
}
