use std::{fmt, str::FromStr};

use compact_str::CompactString;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Id of a node: UUID v4, given by the leader at enrolment. Bare in state and API, `krakend_<uuid>` on screens and in logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeId(pub Uuid);

impl NodeId {
    /// The form for logs and screens, as in the documents of 2017.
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

/// Id of an API or join token: the part that may be shown.
pub type TokenId = Uuid;

/// Name of a fleet: 1 to 63 lower-case letters, digits and hyphens, beginning with a letter. It is part of the keys that
/// the state's maps compare and copy with each change, so names of usual length stand in it and nowhere else.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FleetName(CompactString);

/// A name that cannot be a fleet's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a valid fleet name: use 1 to 63 lower-case letters, digits and hyphens, beginning with a letter"
)]
pub struct FleetNameError(String);

impl FleetName {
    /// The fleet that exists from the first day.
    pub fn default_fleet() -> Self {
        Self("default".into())
    }

    /// Before all names, for ranges.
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

/// A SHA-256. Written as 64 lower-case hexadecimal digits, or as many of them as the format's precision says.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Digest(pub [u8; 32]);

/// A text that is no digest.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a SHA-256 digest: expected 64 hexadecimal digits")]
pub struct DigestError;

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let digits = self.0.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        let text: [u8; 64] = {
            let mut text = [0; 64];
            for (slot, digit) in text.iter_mut().zip(digits) {
                *slot = DIGITS[usize::from(digit)];
            }
            text
        };
        // Hexadecimal digits are UTF-8.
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
        if s.len() != 64 || !s.is_ascii() {
            return Err(DigestError);
        }
        let mut bytes = [0; 32];
        for (i, byte) in bytes.iter_mut().enumerate() {
            *byte = u8::from_str_radix(&s[2 * i..2 * i + 2], 16).map_err(|_| DigestError)?;
        }
        Ok(Self(bytes))
    }
}
