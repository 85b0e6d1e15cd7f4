//! Identifies the machine, to detect a data directory that was copied from another one.

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use krakend_domain::Digest;

/// Identifies a machine by the digests of its installation id and its (virtual) hardware id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineFingerprint {
    installation: Option<Digest>,
    hardware: Option<Digest>,
}

impl MachineFingerprint {
    /// Returns this machine's fingerprint. The hardware id is readable only by root.
    pub fn current() -> Self {
        Self::from_ids(
            read_id("/etc/machine-id").as_deref(),
            read_id("/sys/class/dmi/id/product_uuid").as_deref(),
        )
    }

    pub(super) fn from_ids(installation: Option<&str>, hardware: Option<&str>) -> Self {
        let digest = |purpose: &str, text: &str| {
            let mut hash = Sha256::new();
            // Hash with an application-specific prefix, because the raw id must stay confidential.
            hash.update(b"krakend-node data directory ");
            hash.update(purpose.as_bytes());
            hash.update(text.as_bytes());
            Digest(hash.finalize().into())
        };
        Self {
            installation: installation.map(|text| digest("installation ", text)),
            hardware: hardware.map(|text| digest("hardware ", text)),
        }
    }

    /// Whether `other` is certainly a different machine. An id that only one of the fingerprints has is ignored.
    pub fn differs(&self, other: &Self) -> bool {
        let differ = |a: &Option<Digest>, b: &Option<Digest>| {
            a.as_ref().zip(b.as_ref()).is_some_and(|(a, b)| a != b)
        };
        differ(&self.installation, &other.installation) || differ(&self.hardware, &other.hardware)
    }

    /// Fills in missing ids from `other`.
    pub fn or(self, other: Self) -> Self {
        Self {
            installation: self.installation.or(other.installation),
            hardware: self.hardware.or(other.hardware),
        }
    }
}

fn read_id(path: &str) -> Option<String> {
    let text = std::fs::read_to_string(path).ok()?;
    let text = text.trim();
    // The id is empty or "uninitialized" in an image that is not set up yet.
    (!text.is_empty() && text != "uninitialized").then(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ids_that_both_fingerprints_have_are_compared() {
        let machine = MachineFingerprint::from_ids;
        let table = [
            (
                machine(Some("a"), Some("x")),
                machine(Some("a"), Some("x")),
                false,
            ),
            (
                machine(Some("a"), Some("x")),
                machine(Some("b"), Some("x")),
                true,
            ),
            (
                machine(Some("a"), Some("x")),
                machine(Some("a"), Some("y")),
                true,
            ),
            (
                machine(Some("a"), None),
                machine(Some("a"), Some("y")),
                false,
            ),
            (machine(None, None), machine(Some("a"), Some("y")), false),
            (machine(Some("a"), None), machine(None, Some("a")), false),
        ];
        for (index, (one, other, expected)) in table.into_iter().enumerate() {
            assert_eq!(one.differs(&other), expected, "{index}");
            assert_eq!(other.differs(&one), expected, "{index}");
        }
    }
}
