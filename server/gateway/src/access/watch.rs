//! Notices when the credentials of an open stream or WebSocket are revoked.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use serde_json::{Map, Value};

use super::{AcceptedRoles, AccessStore, ApiKey, KeyDigest, unverified_token};
use crate::base::clock::wall_clock_ms;

/// A timer does not follow a change of the wall clock, so a key's expiry is checked at least this often.
const MAX_EXPIRY_WAIT: Duration = Duration::from_secs(60);

/// The credentials with which a request was admitted.
#[derive(Debug, Default)]
pub struct Credentials {
    pub(crate) api_key: Option<Arc<ApiKey>>,
    /// The key must keep one of these roles.
    pub(crate) accepted_roles: Option<Arc<AcceptedRoles>>,
    /// The digest of a key from the configuration, which an import may replace while the response is open.
    pub(crate) configured_key: Option<KeyDigest>,
    /// The token, and the store's generation before it was checked.
    token: Option<(AdmittedToken, u64)>,
}

#[derive(Debug)]
enum AdmittedToken {
    Verified(Map<String, Value>),
    /// The texts that KrakenD may have taken its token from. They are parsed only while something is revoked.
    Unverified(Vec<Vec<u8>>),
}

impl Credentials {
    pub(crate) fn set_claims(&mut self, claims: Map<String, Value>, generation: u64) {
        self.token = Some((AdmittedToken::Verified(claims), generation));
    }

    /// The claims of a verified token.
    pub(crate) fn claims(&self) -> Option<&Map<String, Value>> {
        match &self.token {
            Some((AdmittedToken::Verified(claims), _)) => Some(claims),
            _ => None,
        }
    }

    pub(crate) fn unverified(texts: Vec<Vec<u8>>, generation: u64) -> Self {
        Self {
            token: Some((AdmittedToken::Unverified(texts), generation)),
            ..Self::default()
        }
    }

    /// Returns `None` if there are no credentials.
    pub(crate) fn watch(self, store: &Arc<AccessStore>) -> Option<Box<RevocationWatch>> {
        (self.api_key.is_some() || self.token.is_some()).then(|| {
            Box::new(RevocationWatch {
                store: store.clone(),
                credentials: self,
                wakeup: None,
            })
        })
    }
}

/// Watches the credentials of one response.
pub struct RevocationWatch {
    store: Arc<AccessStore>,
    credentials: Credentials,
    /// Created when the response first has to wait, which most never do.
    wakeup: Option<Pin<Box<dyn Future<Output = ()> + Send + Sync>>>,
}

impl RevocationWatch {
    /// Whether the key has ended or lost its role, or the token is revoked. It is cheap while the store is unchanged.
    pub fn is_revoked(&mut self) -> bool {
        if let Some(imported) = self
            .credentials
            .configured_key
            .and_then(|it| self.store.key(&it))
        {
            self.credentials.api_key = Some(imported);
            self.credentials.configured_key = None;
        }
        let end_ms = self.key_end_ms();
        if end_ms != u64::MAX && wall_clock_ms() >= end_ms {
            return true;
        }
        if let (Some(key), Some(accepted)) =
            (&self.credentials.api_key, &self.credentials.accepted_roles)
            && key.matching_role(accepted).is_none()
        {
            return true;
        }
        let generation = self.store.generation();
        let Some((token, checked)) = self
            .credentials
            .token
            .as_mut()
            .filter(|it| it.1 != generation)
        else {
            return false;
        };
        let is_revoked = match token {
            AdmittedToken::Verified(claims) => self.store.is_token_revoked(claims),
            AdmittedToken::Unverified(texts) => {
                unverified_token::is_any_revoked(&self.store, texts)
            }
        };
        if !is_revoked {
            *checked = generation;
        }
        is_revoked
    }

    /// Is ready once [`Self::is_revoked`] holds.
    pub fn poll_revoked(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        loop {
            let generation = self.store.generation();
            if self.is_revoked() {
                return Poll::Ready(());
            }
            let end_ms = self.key_end_ms();
            let wait = || Box::pin(wait_for_change(self.store.clone(), generation, end_ms)) as _;
            ready!(self.wakeup.get_or_insert_with(wait).as_mut().poll(cx));
            self.wakeup = None;
        }
    }

    fn key_end_ms(&self) -> u64 {
        let key = self.credentials.api_key.as_ref();
        key.map_or(u64::MAX, |it| it.end_ms())
    }
}

async fn wait_for_change(store: Arc<AccessStore>, generation: u64, end_ms: u64) {
    let mut changed = pin!(store.changed.notified());
    changed.as_mut().enable();
    if store.generation() != generation {
        return;
    }
    if end_ms == u64::MAX {
        return changed.await;
    }
    let remaining = Duration::from_millis(end_ms.saturating_sub(wall_clock_ms()));
    // The caller checks the credentials again after either outcome.
    let _ = tokio::time::timeout(remaining.min(MAX_EXPIRY_WAIT), changed).await;
}

impl std::fmt::Debug for RevocationWatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RevocationWatch").finish_non_exhaustive()
    }
}
