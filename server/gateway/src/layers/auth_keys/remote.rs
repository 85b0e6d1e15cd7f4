//! Sets of keys that a server gives out.
//!
//! A request whose key is known never waits: halfway to their end keys are fetched anew beside the requests. All others share
//! one fetch, so that no stream of unknown names becomes a stream of fetches.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use http::header::{CONTENT_TYPE, HeaderMap, HeaderValue, USER_AGENT};
use http::{Method, Uri};
use http_body_util::{BodyExt as _, Limited};
use tokio::time::Instant;

use super::set::KeySet;
use crate::config::{ClientTlsConfig, TransportConfig};
use crate::engine::{ClientBody, GATEWAY_VERSION, HttpClient, exchange};
use crate::header_values;
use crate::layers::PrefixedLog;
use crate::layers::auth_refresh::RefreshableValue;
use crate::tls::TlsProtocols;

/// Between the beginnings of two fetches from one server.
const MIN_FETCH_INTERVAL: Duration = Duration::from_secs(1);
/// Largest set of keys: some thousand of them.
const MAX_KEY_SET_BYTES: usize = 4 * 1024 * 1024;

/// Where a set is, and whom its server must be certified by. KrakenD takes nothing else of the service's settings.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct JwksEndpoint {
    pub uri: Uri,
    pub allow_insecure: bool,
    /// Beside those that the machine trusts.
    pub ca_file: Option<PathBuf>,
    /// SHA-256 of public keys, of which its server must have one, where there are any.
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

/// The sets of all configurations, one for each address.
#[derive(Default)]
pub struct RemoteKeySets {
    by_endpoint: Mutex<HashMap<JwksEndpoint, Weak<RemoteKeySet>>>,
}

impl RemoteKeySets {
    /// The set at an address. It lives as long as somebody has it.
    pub fn get(&self, endpoint: JwksEndpoint) -> Arc<RemoteKeySet> {
        let by_endpoint = self.by_endpoint.lock();
        let mut by_endpoint = by_endpoint.unwrap_or_else(PoisonError::into_inner);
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

/// One server's keys.
pub struct RemoteKeySet {
    uri: Uri,
    client: HttpClient,
    keys: Arc<RefreshableValue<KeySet>>,
}

impl RemoteKeySet {
    /// What `find` finds among keys that are not older than `lifetime`.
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
        // It failed only when the gateway ends.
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
            let add_url =
                |reason: String| format!("{}: {reason}", crate::engine::without_credentials(&uri));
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
    KeySet::parse(&text, log)
}
