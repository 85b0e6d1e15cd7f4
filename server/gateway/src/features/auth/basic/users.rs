//! The users of `auth/basic`, and the verification of their passwords.
//!
//! bcrypt takes milliseconds to seconds by design. So a password that was right is remembered as a
//! keyed digest, and only other passwords wait for a thread.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use parking_lot::Mutex;
use ring::hmac;
use tokio::sync::Semaphore;

use crate::base::cores;

/// Each step doubles the time. This cost takes several seconds.
const MAX_COST: u32 = 16;
const MIN_COST: u32 = 4;
pub const HASH_ADVICE: &str =
    "a bcrypt hash with a cost of at most 16, as `htpasswd -nB` prints it";

/// Leaves half of the cores to other requests, however many wrong passwords arrive.
static HASHING_PERMITS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new((cores::count() / 2).max(1)));
static DIGEST_KEY: LazyLock<hmac::Key> =
    LazyLock::new(|| hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()));

#[derive(Default)]
pub struct UserTable {
    users: HashMap<Vec<u8>, User>,
}

struct User {
    hash: Arc<str>,
    verified_password: Mutex<Option<hmac::Tag>>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not a name, a colon and {HASH_ADVICE}")]
pub struct HtpasswdError {
    line: usize,
}

pub fn is_usable_hash(hash: &str) -> bool {
    let parts = hash.parse::<bcrypt::HashParts>();
    parts.is_ok_and(|parts| (MIN_COST..=MAX_COST).contains(&parts.get_cost()))
}

impl UserTable {
    pub fn from_htpasswd(file: &[u8]) -> Result<Self, HtpasswdError> {
        let mut table = Self::default();
        let text = String::from_utf8_lossy(file);
        for (index, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            // A third field is a comment.
            let mut fields = line.split(':');
            match (fields.next(), fields.next()) {
                (Some(name), Some(hash)) if is_usable_hash(hash) => table.insert(name, hash),
                _ => return Err(HtpasswdError { line: index + 1 }),
            }
        }
        Ok(table)
    }

    pub fn insert(&mut self, name: &str, hash: &str) {
        let user = User {
            hash: hash.into(),
            verified_password: Mutex::default(),
        };
        self.users.insert(name.into(), user);
    }

    /// Whether this password has been verified before.
    pub fn remembers(&self, name: &[u8], password: &[u8]) -> bool {
        let digest = self
            .users
            .get(name)
            .and_then(|user| *user.verified_password.lock());
        digest.is_some_and(|digest| hmac::verify(&DIGEST_KEY, password, digest.as_ref()).is_ok())
    }

    pub async fn verify(&self, name: &[u8], password: &[u8]) -> bool {
        let permit = HASHING_PERMITS.acquire().await;
        if self.remembers(name, password) {
            return true;
        }
        let user = self.users.get(name);
        // An unknown name takes as long as a known one, so the time does not reveal who exists.
        let Some(timing_user) = user.or_else(|| self.users.values().next()) else {
            return false;
        };
        let hash = timing_user.hash.clone();
        let candidate = password.to_vec();
        // The thread holds the permit while it runs, also if the client leaves.
        let hashing =
            tokio::task::spawn_blocking(move || (bcrypt::verify(candidate, &hash), permit));
        let (Ok((Ok(true), _permit)), Some(user)) = (hashing.await, user) else {
            return false;
        };
        *user.verified_password.lock() = Some(hmac::sign(&DIGEST_KEY, password));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_file_is_read_as_editors_save_it_and_only_its_passwords_pass() {
        let hash = bcrypt::hash("sésame:1", MIN_COST)
            .unwrap()
            .replace("$2b$", "$2y$");
        let file = format!("\u{feff}ada:{hash}:a comment\r\n\r\n# retired\r\n");
        let table = UserTable::from_htpasswd(file.as_bytes()).unwrap();
        let password = "sésame:1".as_bytes();
        assert!(!table.remembers(b"ada", password));
        assert!(table.verify(b"ada", password).await);
        assert!(table.remembers(b"ada", password));
        assert!(!table.verify(b"ada", b"wrong").await);
        assert!(!table.verify(b"eve", password).await);
    }

    #[test]
    fn other_hashes_and_ruinous_costs_are_refused_with_their_line() {
        let costly = bcrypt::hash("a", MIN_COST).unwrap().replace("$04$", "$31$");
        for line in [
            "ada:$apr1$salt$hash",
            "ada:plain",
            "ada",
            &format!("ada:{costly}"),
        ] {
            let error = UserTable::from_htpasswd(format!("\n{line}").as_bytes()).err();
            assert_eq!(error, Some(HtpasswdError { line: 2 }), "{line}");
        }
    }
}
