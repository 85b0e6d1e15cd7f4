//! The envelope of a stored value: a format marker, a checksum over key and value, then the value.

/// Format marker of every value this version writes.
const FORMAT_MARKER: u8 = 1;
const HEADER_BYTES: usize = 5;

/// Why a stored value's envelope is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EnvelopeError {
    #[error("{0} bytes are too few")]
    TooShort(usize),
    #[error("format {0} is unknown")]
    UnknownFormat(u8),
    #[error("its checksum is {found:08x} instead of {stored:08x}")]
    ChecksumMismatch { found: u32, stored: u32 },
}

/// Wraps a value for storage.
pub(crate) fn seal(key: &[u8], value: &[u8]) -> Vec<u8> {
    let mut sealed = Vec::with_capacity(HEADER_BYTES + value.len());
    sealed.push(FORMAT_MARKER);
    sealed.extend_from_slice(&checksum(key, value).to_le_bytes());
    sealed.extend_from_slice(value);
    sealed
}

/// Verifies the envelope and returns the value.
pub(crate) fn open<'a>(key: &[u8], sealed: &'a [u8]) -> Result<&'a [u8], EnvelopeError> {
    let Some((header, value)) = sealed.split_at_checked(HEADER_BYTES) else {
        return Err(EnvelopeError::TooShort(sealed.len()));
    };
    if header[0] != FORMAT_MARKER {
        return Err(EnvelopeError::UnknownFormat(header[0]));
    }
    let stored = u32::from_le_bytes([header[1], header[2], header[3], header[4]]);
    let found = checksum(key, value);
    if stored != found {
        return Err(EnvelopeError::ChecksumMismatch { found, stored });
    }
    Ok(value)
}

/// The checksum includes the key, so that a value stored under the wrong key is detected.
pub(crate) fn checksum(key: &[u8], value: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(key);
    hasher.update(value);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_flipped_bit_is_noticed() {
        let sealed = seal(b"key", b"value");
        assert_eq!(open(b"key", &sealed).unwrap(), b"value");
        assert!(open(b"kez", &sealed).is_err());
        for bit in 0..sealed.len() * 8 {
            let mut flipped = sealed.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(open(b"key", &flipped).is_err(), "bit {bit}");
        }
    }
}
