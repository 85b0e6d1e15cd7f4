//! Lets a state be loaded without its statistics, when it does not fit into memory with them.

use krakend_domain::RecordKey;

/// Whether the statistics are loaded with a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StatisticsChoice {
    Keep,
    Drop,
}

impl StatisticsChoice {
    /// Whether the record with this encoded key is loaded.
    pub(crate) fn includes(self, key: &[u8]) -> bool {
        self == Self::Keep || !RecordKey::from_bytes(key).is_ok_and(|key| key.is_statistics())
    }
}
