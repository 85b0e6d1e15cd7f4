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
use crate::config::{ClientTls, Transport};
use crate::engine::{ClientBody, GATEWAY_VERSION, HttpClient, exchange};
use crate::header_values;
use crate::layers::NamedLog;
use crate::layers::auth_renewed::Renewed;
use crate::tls::Spoken;

/// Between the beginnings of two fetches from one server.
const PAUSE: Duration = Duration::from_secs(1);
/// Largest set of keys: some thousand of them.
const MAX_BYTES: usize = 4 * 1024 * 1024;

/// Where a set is, and whom its server must be certified by. KrakenD takes nothing else of the service's settings.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Address {
    pub uri: Uri,
    pub takes_any_certificate: bool,
    /// Beside those that the machine trusts.
    pub authority: Option<PathBuf>,
    /// SHA-256 of public keys, of which its server must have one, where there are any.
    pub pins: Vec<Vec<u8>>,
}

impl Address {
    fn transport(&self) -> Transport {
        let tls = ClientTls {
            allow_insecure: self.takes_any_certificate,
            ca_certs: self.authority.iter().cloned().collect(),
            system_authorities: true,
            spoken: Spoken::default(),
            certificates: Vec::new(),
            pins: self.pins.clone(),
        };
        Transport {
            tls: Some(tls),
            ..Transport::default()
        }
    }
}

/// The sets of all configurations, one for each address.
#[derive(Default)]
pub struct RemoteSets {
    by_address: Mutex<HashMap<Address, Weak<RemoteSet>>>,
}

impl RemoteSets {
    /// The set at an address. It lives as long as somebody has it.
    pub fn get(&self, address: Address) -> Arc<RemoteSet> {
        let by_address = self.by_address.lock();
        let mut by_address = by_address.unwrap_or_else(PoisonError::into_inner);
        if let Some(set) = by_address.get(&address).and_then(Weak::upgrade) {
            return set;
        }
        let set = Arc::new(RemoteSet {
            uri: address.uri.clone(),
            client: HttpClient::new(&address.transport(), None),
            keys: Renewed::new(PAUSE),
        });
        by_address.retain(|_, set| set.strong_count() > 0);
        by_address.insert(address, Arc::downgrade(&set));
        set
    }
}

/// One server's keys.
pub struct RemoteSet {
    uri: Uri,
    client: HttpClient,
    keys: Arc<Renewed<KeySet>>,
}

impl RemoteSet {
    /// What `find` finds among keys that are not older than `lifetime`.
    pub async fn find<K>(
        &self,
        lifetime: Duration,
        log: &NamedLog,
        find: impl Fn(&KeySet) -> Option<K>,
    ) -> Option<K> {
        let asked = Instant::now();
        if let Some(found) = self.look(lifetime, log, &find) {
            return Some(found);
        }
        self.keys.settled().await;
        if let Some(found) = self.look(lifetime, log, &find) {
            return Some(found);
        }
        // It failed only when the gateway ends.
        let _ = self.keys.fetch(asked, self.download(log), log).await;
        self.look(lifetime, log, &find)
    }

    fn look<K>(
        &self,
        lifetime: Duration,
        log: &NamedLog,
        find: &impl Fn(&KeySet) -> Option<K>,
    ) -> Option<K> {
        let current = self.keys.current();
        let fetched = current.as_ref()?;
        let age = fetched.at.elapsed();
        let found = (age < lifetime).then(|| find(&fetched.value)).flatten()?;
        if age >= lifetime / 2 {
            self.keys.renew(self.download(log), log);
        }
        Some(found)
    }

    fn download(
        &self,
        log: &NamedLog,
    ) -> impl Future<Output = Result<KeySet, String>> + Send + 'static {
        let (client, uri, log) = (self.client.clone(), self.uri.clone(), log.clone());
        async move {
            let told = |why: String| format!("{}: {why}", crate::engine::without_credentials(&uri));
            download(&client, uri.clone(), &log).await.map_err(told)
        }
    }
}

async fn download(client: &HttpClient, uri: Uri, log: &NamedLog) -> Result<KeySet, String> {
    let mut headers = HeaderMap::new();
    let agent = HeaderValue::from_str(&format!("KrakenD Version {GATEWAY_VERSION}"));
    headers.extend(agent.ok().map(|agent| (USER_AGENT, agent)));
    let response = exchange(client, Method::GET, uri, headers, ClientBody::Empty).await;
    let response = response.map_err(|error| error.to_string())?;
    if !response.status().is_success() {
        return Err(format!("the answer is {}", response.status()));
    }
    let kind = header_values::first_text(response.headers(), CONTENT_TYPE);
    let known = ["application/json", "application/jwk-set+json"];
    if !known.iter().any(|known| kind.starts_with(known)) {
        return Err(format!("the answer is {kind:?}, not JSON"));
    }
    let text = Limited::new(response.into_body(), MAX_BYTES).collect();
    let text = text.await.map_err(|error| error.to_string())?.to_bytes();
    KeySet::read(&text, log)
}
