//! Key sets that are fetched from a JWKS server.
//!
//! A request whose key is cached never waits, because keys are refreshed in the background halfway through their lifetime. All
//! other requests share one fetch, so that a flood of unknown key IDs does not cause a flood of fetches.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use http::header::{CONTENT_TYPE, HeaderMap, HeaderValue, USER_AGENT};
use http::{Method, Uri};
use http_body_util::{BodyExt as _, Limited};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::set::KeySet;
use crate::config::tls::TlsProtocols;
use crate::config::{ClientTlsConfig, TransportConfig};
use crate::exchange::headers::GATEWAY_VERSION;
use crate::features::PrefixedLog;
use crate::features::auth::refresh::RefreshableValue;
use crate::protocol::header_values;
use crate::upstream::client::{ClientBody, HttpClient, exchange};

/// Minimum time between the starts of two fetches from one server.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of a key set, enough for a few thousand keys.
const MAX_KEY_SET_BYTES: usize = 4 * 1024 * 1024;

/// The URL of a key set and the settings for verifying its server's certificate. As in KrakenD, the service's transport settings
/// do not apply.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct JwksEndpoint {
    pub uri: Uri,
    pub allow_insecure: bool,
    /// A CA certificate to trust in addition to the system's CAs.
    pub ca_file: Option<PathBuf>,
    /// SHA-256 hashes of pinned public keys. Unless the list is empty, the server must present one of these keys.
    pub pins: Vec<Vec<u8>>,
}

impl JwksEndpoint {
    fn transport(&self) -> TransportConfig {
        let tls = ClientTlsConfig {
            allow_insecure: self.allow_insecure,
            ca_certs: self.ca_file.iter().cloned().collect(),
            trusts_system_cas: true,
            protocols: TlsProtocols::default(),
            certificates: Vec::new(),
            pins: self.pins.clone(),
        };
        TransportConfig {
            tls: Some(tls),
            ..TransportConfig::default()
        }
    }
}

/// The remote key sets of all configurations, one for each JWKS endpoint.
#[derive(Default)]
pub struct RemoteKeySets {
    by_endpoint: Mutex<HashMap<JwksEndpoint, Weak<RemoteKeySet>>>,
}

impl RemoteKeySets {
    /// Returns the shared key set for an endpoint. The set is dropped when its last user is.
    pub fn get(&self, endpoint: JwksEndpoint) -> Arc<RemoteKeySet> {
        let mut by_endpoint = self.by_endpoint.lock();
        if let Some(set) = by_endpoint.get(&endpoint).and_then(Weak::upgrade) {
            return set;
        }
        let set = Arc::new(RemoteKeySet {
            uri: endpoint.uri.clone(),
            client: HttpClient::new(&endpoint.transport(), None),
            keys: RefreshableValue::new(MIN_FETCH_INTERVAL),
        });
        by_endpoint.retain(|_, set| set.strong_count() > 0);
        by_endpoint.insert(endpoint, Arc::downgrade(&set));
        set
    }
}

/// The cached keys of one JWKS server.
pub struct RemoteKeySet {
    uri: Uri,
    client: HttpClient,
    keys: Arc<RefreshableValue<KeySet>>,
}

impl RemoteKeySet {
    /// Looks up a key with `find`. Fetches the set first if the key is missing or the cached set is older than `lifetime`.
    pub async fn find<K>(
        &self,
        lifetime: Duration,
        log: &PrefixedLog,
        find: impl Fn(&KeySet) -> Option<K>,
    ) -> Option<K> {
        let requested_at = Instant::now();
        if let Some(found) = self.find_cached(lifetime, log, &find) {
            return Some(found);
        }
        self.keys.wait_for_fetch().await;
        if let Some(found) = self.find_cached(lifetime, log, &find) {
            return Some(found);
        }
        // Joining the fetch task fails only when the gateway shuts down.
        let _ = self.keys.fetch(requested_at, self.download(log), log).await;
        self.find_cached(lifetime, log, &find)
    }

    fn find_cached<K>(
        &self,
        lifetime: Duration,
        log: &PrefixedLog,
        find: &impl Fn(&KeySet) -> Option<K>,
    ) -> Option<K> {
        let current = self.keys.current();
        let fetched = current.as_ref()?;
        let age = fetched.fetched_at.elapsed();
        let found = (age < lifetime).then(|| find(&fetched.value)).flatten()?;
        if age >= lifetime / 2 {
            self.keys.refresh_in_background(self.download(log), log);
        }
        Some(found)
    }

    fn download(
        &self,
        log: &PrefixedLog,
    ) -> impl Future<Output = Result<KeySet, String>> + Send + 'static {
        let (client, uri, log) = (self.client.clone(), self.uri.clone(), log.clone());
        async move {
            let add_url = |reason: String| {
                format!(
                    "{}: {reason}",
                    crate::upstream::client::without_credentials(&uri)
                )
            };
            download(&client, uri.clone(), &log).await.map_err(add_url)
        }
    }
}

async fn download(client: &HttpClient, uri: Uri, log: &PrefixedLog) -> Result<KeySet, String> {
    let mut headers = HeaderMap::new();
    let agent = HeaderValue::from_str(&format!("KrakenD Version {GATEWAY_VERSION}"));
    headers.extend(agent.ok().map(|agent| (USER_AGENT, agent)));
    let response = exchange(client, Method::GET, uri, headers, ClientBody::Empty).await;
    let response = response.map_err(|error| error.to_string())?;
    if !response.status().is_success() {
        return Err(format!("the answer is {}", response.status()));
    }
    let content_type = header_values::first_text(response.headers(), CONTENT_TYPE);
    let accepted = ["application/json", "application/jwk-set+json"];
    if !accepted
        .iter()
        .any(|accepted| content_type.starts_with(accepted))
    {
        return Err(format!("the answer is {content_type:?}, not JSON"));
    }
    let text = Limited::new(response.into_body(), MAX_KEY_SET_BYTES).collect();
    let text = text.await.map_err(|error| error.to_string())?.to_bytes();
    KeySet::parse(&text, log).map_err(|error| error.to_string())
}
