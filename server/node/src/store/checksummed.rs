//! JSON objects with an embedded checksum. It detects corruption that still parses, such as a flipped bit in a number or an id.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

const CHECKSUM_KEY: &str = "crc32";

/// Serializes an object, and adds the checksum as one of its members.
pub fn encode_checksummed<T: Serialize>(content: &T) -> serde_json::Result<Vec<u8>> {
    let mut value = serde_json::to_value(content)?;
    let checksum = crc32fast::hash(&serde_json::to_vec(&value)?);
    value[CHECKSUM_KEY] = checksum.into();
    serde_json::to_vec_pretty(&value)
}

/// The content of a JSON file, with or without a verified checksum.
pub enum DecodedJson<T> {
    Verified(T),
    /// The file has no checksum, because an earlier release wrote it or it is damaged.
    Unverified(Value),
}

/// Why a checksummed JSON file is unusable.
#[derive(Debug, thiserror::Error)]
pub enum JsonFileError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("it is not a JSON object")]
    NotAnObject,
    #[error("its checksum is missing")]
    ChecksumMissing,
    #[error("its checksum does not match")]
    ChecksumMismatch,
}

/// Parses a file and verifies its checksum, or returns the reason why it is unusable.
pub fn decode_checksummed<T: DeserializeOwned>(
    bytes: &[u8],
) -> Result<DecodedJson<T>, JsonFileError> {
    let value = serde_json::from_slice::<Value>(bytes);
    let mut value = value?;
    let map = value.as_object_mut().ok_or(JsonFileError::NotAnObject)?;
    let Some(checksum) = map.shift_remove(CHECKSUM_KEY) else {
        return Ok(DecodedJson::Unverified(value));
    };
    let serialized = serde_json::to_vec(&value)?;
    if checksum != crc32fast::hash(&serialized) {
        return Err(JsonFileError::ChecksumMismatch);
    }
    let content = serde_json::from_value(value)?;
    Ok(DecodedJson::Verified(content))
}
