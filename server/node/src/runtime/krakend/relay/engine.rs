//! The listener of `auth/revoker` for the engine in this process, which has no port of its own for it.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use krakend_gateway::Engine;
use tokio::sync::Semaphore;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::super::listeners::Listener;
use super::rpc::{self, Filter};
use super::{MAX_CONNECTIONS, RETRY, bind_later};

const NAMESPACE: &str = "auth/revoker";

/// See the module.
#[derive(Default)]
pub(crate) struct EngineRevoker {
    open: Mutex<Option<(u16, DropGuard)>>,
}

impl EngineRevoker {
    /// Listens where the engine's configuration says, and nowhere else.
    pub(crate) fn follow(&self, engine: &Engine) {
        let port = port(engine);
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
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
        *self.open.lock().unwrap_or_else(PoisonError::into_inner) = None;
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
    let listener = Listener {
        namespace: NAMESPACE,
        host: String::new(),
        port,
        remembers: Duration::ZERO,
    };
    let bound = bind_later(&listener).await;
    let room = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    while let Ok(place) = Arc::clone(&room).acquire_owned().await {
        let Ok((client, _)) = bound.accept().await else {
            tokio::time::sleep(RETRY).await;
            continue;
        };
        let engine = engine.clone();
        tokio::spawn(closing.clone().run_until_cancelled_owned(async move {
            let _place = place;
            if let Err(error) = rpc::serve(client, Filter::Engine(engine)).await {
                tracing::debug!(target: "gateway", %error, "a connection to auth/revoker ended");
            }
        }));
    }
}

#[cfg(test)]
mod tests {
    use krakend_gateway::{CheckStrictness, GatewayStatistics, parse};
    use serde_json::json;

    use super::super::gob::Value;
    use super::super::rpc::{ADD, CHECK, Caller, UNION};
    use super::*;

    #[tokio::test]
    async fn whoever_revokes_tokens_of_a_krakend_revokes_the_engines() {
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
        let revoker = EngineRevoker::default();
        revoker.follow(&engine);
        let mut caller = loop {
            match Caller::connect(port).await {
                Ok(caller) => break caller,
                Err(_) => tokio::task::yield_now().await,
            }
        };
        let claims = |claims: &[&str]| {
            let input = Value::default().uint(1).uint(claims.len() as u64);
            claims
                .iter()
                .fold(input, |input, claim| input.bytes(claim.as_bytes()))
                .uint(0)
                .0
        };
        let added = caller
            .call(ADD, &claims(&["jti-a", "jti-b"]))
            .await
            .unwrap();
        // Go's signed numbers have their sign in the lowest bit.
        assert_eq!(added, Ok(vec![1, 4, 0]));
        let checked = caller
            .call(CHECK, &claims(&["jti-a", "jti-c"]))
            .await
            .unwrap();
        assert_eq!(checked, Ok(vec![1, 2, 1, 0, 0]));
        assert!(engine.is_revoked(b"jti-b") && !engine.is_revoked(b"jti-c"));
        assert!(caller.call(UNION, &[0]).await.unwrap().is_err());
    }
}
