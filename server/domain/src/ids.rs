//! Identifiers of nodes, managers, tokens and fleets, and SHA-256 digests.

use std::{fmt, str::FromStr};

use compact_str::CompactString;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Id of a node: a UUID v4 that the leader assigns at enrolment. The state and the API use the bare UUID; screens and logs show
/// `krakend_<uuid>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub Uuid);

impl NodeId {
    /// Formats the id as `krakend_<uuid>` for logs and screens.
    pub fn to_prefixed_string(&self) -> String {
        format!("krakend_{}", self.0)
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Id of a manager: UUID v4, made at its first start, independent of its address.
pub type ManagerId = Uuid;

/// Id of an API token or join token. Unlike the token itself, the id is not secret.
pub type TokenId = Uuid;

/// Name of a fleet: 1 to 63 lower-case letters, digits and hyphens, beginning with a letter. Names of typical length are stored
/// inline, without a heap allocation, because they are part of map keys that are compared and cloned on every change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FleetName(CompactString);

/// The string is not a valid fleet name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a valid fleet name: use 1 to 63 lower-case letters, digits and hyphens, beginning with a letter"
)]
pub struct FleetNameError(String);

impl FleetName {
    /// The `default` fleet, which is created at bootstrap and always exists.
    pub fn default_fleet() -> Self {
        Self("default".into())
    }

    /// A sentinel that sorts before every valid name, for use as the lower bound of a range.
    pub(crate) fn lowest() -> Self {
        Self("".into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for FleetName {
    type Err = FleetNameError;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        let ok = (1..=63).contains(&s.len())
            && s.starts_with(|c: char| c.is_ascii_lowercase())
            && s.bytes()
                .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
        if ok {
            Ok(Self(s.into()))
        } else {
            Err(FleetNameError(s.chars().take(80).collect()))
        }
    }
}

impl fmt::Display for FleetName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A SHA-256 digest. Displayed as 64 lower-case hexadecimal digits, or truncated to the format's precision (`{:.12}`).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Digest(pub [u8; 32]);

/// The string is not a valid hexadecimal digest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a SHA-256 digest: expected 64 hexadecimal digits")]
pub struct DigestError;

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = [0; 64];
        hex::encode_to_slice(self.0, &mut text).map_err(|_| fmt::Error)?;
        // Cannot fail, because hexadecimal digits are valid UTF-8.
        let text = std::str::from_utf8(&text).unwrap_or_default();
        let len = f.precision().unwrap_or(text.len()).min(text.len());
        f.write_str(&text[..len])
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Digest {
    type Err = DigestError;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        let mut bytes = [0; 32];
        hex::decode_to_slice(s, &mut bytes).map_err(|_| DigestError)?;
        Ok(Self(bytes))
    }
}
