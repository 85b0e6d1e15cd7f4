//! The envelope of gossip packets: authentication, optional encryption and replay protection.

use std::borrow::Cow;

use bytes::{BufMut, Bytes, BytesMut};
use hmac::Mac;

use crate::keys::{KeyRing, PacketKey};
use crate::replay::ReplayGuard;

/// The maximum size of a sent or accepted datagram. It fits all common network paths without fragmentation.
pub const MAX_PACKET_BYTES: usize = 1_400;

const MAGIC: [u8; 3] = [b'K', b'G', 2];
const PLAIN: u8 = 0;
const ENCRYPTED: u8 = 1;
const HEADER_BYTES: usize = MAGIC.len() + 1 + 4 + 8 + 8;
/// HMAC-SHA-256-128, truncated as in RFC 4868, because probes are small and frequent.
const TAG_BYTES: usize = 16;
const CIPHER_BYTES: usize = 16;
/// The largest body that fits into a sealed packet.
pub(crate) const MAX_BODY_BYTES: usize = MAX_PACKET_BYTES - HEADER_BYTES - CIPHER_BYTES - TAG_BYTES;

/// Seals and opens datagrams. Layout: magic and version (3) | plain or encrypted (1) | key id (4) | sender instance (8) | counter
/// (8) | body | tag (16). Numbers are big-endian.
///
/// The tag is an HMAC-SHA256 over all preceding bytes. Encryption uses XChaCha20-Poly1305 with the header as associated data. The
/// nonce is the instance and the counter, a pair that never repeats under one key.
#[derive(Debug)]
pub(crate) struct PacketCodec {
    keys: KeyRing,
    instance: u64,
    counter: u64,
    replay_guard: ReplayGuard,
}

/// Why a datagram was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PacketError {
    Oversized,
    Malformed,
    BadMac,
    Replayed,
    /// Our own packet came back.
    Echo,
}

impl PacketCodec {
    /// `instance` must be a new random number at each start.
    pub(crate) fn new(keys: KeyRing, instance: u64) -> Self {
        Self {
            keys,
            instance,
            counter: 0,
            replay_guard: ReplayGuard::new(ReplayGuard::CAPACITY),
        }
    }

    pub(crate) fn set_keys(&mut self, keys: KeyRing) {
        self.keys = keys;
    }

    /// Wraps a body in an authenticated packet. Returns `None` if the body is too large.
    pub(crate) fn seal(&mut self, body: &[u8]) -> Option<Bytes> {
        if body.len() > MAX_BODY_BYTES {
            return None;
        }
        self.counter += 1;
        let (id, key) = self.keys.signing_key();
        let mut packet = BytesMut::with_capacity(MAX_PACKET_BYTES);
        packet.put_slice(&MAGIC);
        packet.put_u8(if key.encrypts() { ENCRYPTED } else { PLAIN });
        packet.put_slice(&id);
        packet.put_u64(self.instance);
        packet.put_u64(self.counter);
        if key.encrypts() {
            let body = key.encrypt(nonce(&packet), &packet, body)?;
            packet.put_slice(&body);
        } else {
            packet.put_slice(body);
        }
        let tag = key.mac(&packet)?.finalize().into_bytes();
        packet.put_slice(&tag[..TAG_BYTES]);
        Some(packet.freeze())
    }

    /// Returns the body of a packet that is authentic and not a replay. Only the fixed header is parsed before the tag has been
    /// verified.
    pub(crate) fn open<'a>(&mut self, packet: &'a [u8]) -> Result<Cow<'a, [u8]>, PacketError> {
        if packet.len() > MAX_PACKET_BYTES {
            return Err(PacketError::Oversized);
        }
        if packet.len() < HEADER_BYTES + TAG_BYTES || packet[..3] != MAGIC {
            return Err(PacketError::Malformed);
        }
        let (signed, tag) = packet.split_at(packet.len() - TAG_BYTES);
        let id = [signed[4], signed[5], signed[6], signed[7]];
        let key = self
            .keys
            .with_id(id)
            .find(|key| is_mac_valid(key, signed, tag));
        let key = key.ok_or(PacketError::BadMac)?;
        let mode = if key.encrypts() { ENCRYPTED } else { PLAIN };
        if signed[3] != mode {
            return Err(PacketError::Malformed);
        }
        let (header, body) = signed.split_at(HEADER_BYTES);
        let body = if key.encrypts() {
            key.decrypt(nonce(header), header, body).map(Cow::Owned)
        } else {
            Some(Cow::Borrowed(body))
        };
        let body = body.ok_or(PacketError::BadMac)?;
        let (instance, counter) = (be_u64(&header[8..16]), be_u64(&header[16..24]));
        if instance == self.instance {
            return Err(PacketError::Echo);
        }
        if !self.replay_guard.accept(instance, counter) {
            return Err(PacketError::Replayed);
        }
        Ok(body)
    }
}

/// Returns the sender's instance number from a packet that has been opened successfully.
pub(crate) fn instance_of(packet: &[u8]) -> u64 {
    packet.get(8..16).map_or(0, be_u64)
}

/// Builds the nonce from the header's instance and counter, padded with zeros.
fn nonce(header: &[u8]) -> [u8; 24] {
    let mut nonce = [0; 24];
    nonce[..16].copy_from_slice(&header[8..24]);
    nonce
}

/// Verifies the tag. `verify_truncated_left` compares in constant time.
fn is_mac_valid(key: &PacketKey, signed: &[u8], tag: &[u8]) -> bool {
    key.mac(signed)
        .is_some_and(|mac| mac.verify_truncated_left(tag).is_ok())
}

fn be_u64(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |n, byte| n << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn codec(keys: &[u8], instance: u64) -> PacketCodec {
        let keys = keys.iter().map(|b| PacketKey::new([*b; 32])).collect();
        PacketCodec::new(KeyRing::new(keys).unwrap(), instance)
    }

    #[test]
    fn a_sealed_body_comes_out_once() {
        let (mut a, mut b) = (codec(&[1], 10), codec(&[1], 20));
        let packet = a.seal(b"hello").unwrap();
        assert_eq!(b.open(&packet).as_deref(), Ok(&b"hello"[..]));
        assert_eq!(b.open(&packet), Err(PacketError::Replayed));
        assert_eq!(a.open(&packet), Err(PacketError::Echo));
    }

    #[test]
    fn every_changed_bit_is_noticed() {
        let (mut a, mut b) = (codec(&[1], 10), codec(&[1], 20));
        let packet = a.seal(b"hello").unwrap();
        for bit in 0..packet.len() * 8 {
            let mut forged = packet.to_vec();
            forged[bit / 8] ^= 1 << (bit % 8);
            let result = b.open(&forged);
            assert!(
                matches!(result, Err(PacketError::BadMac | PacketError::Malformed)),
                "bit {bit}"
            );
        }
        assert!(b.open(&packet).is_ok());
    }

    #[test]
    fn every_truncation_is_noticed() {
        let (mut a, mut b) = (codec(&[1], 10), codec(&[1], 20));
        let packet = a.seal(b"hello").unwrap();
        for length in 0..packet.len() {
            assert!(b.open(&packet[..length]).is_err(), "length {length}");
        }
    }

    #[test]
    fn the_first_key_signs_and_all_verify() {
        let (mut old, mut both) = (codec(&[1], 10), codec(&[2, 1], 20));
        let mut new = codec(&[2], 30);
        let from_old = old.seal(b"x").unwrap();
        assert!(both.open(&from_old).is_ok());
        assert_eq!(new.open(&from_old), Err(PacketError::BadMac));
        assert!(new.open(&both.seal(b"y").unwrap()).is_ok());
    }

    #[test]
    fn a_body_that_does_not_fit_is_not_sealed() {
        let (mut a, mut b) = (codec(&[1], 10), codec(&[1], 20));
        let full = a.seal(&[7; MAX_BODY_BYTES]).unwrap();
        assert_eq!(full.len(), MAX_PACKET_BYTES - CIPHER_BYTES);
        assert!(b.open(&full).is_ok());
        assert!(a.seal(&[7; MAX_BODY_BYTES + 1]).is_none());
        assert_eq!(
            b.open(&[0; MAX_PACKET_BYTES + 1]),
            Err(PacketError::Oversized)
        );
    }

    fn encrypting_codec(byte: u8, instance: u64) -> PacketCodec {
        let ring = KeyRing::new(vec![PacketKey::encrypting([byte; 32])]).unwrap();
        PacketCodec::new(ring, instance)
    }

    #[test]
    fn an_encrypted_body_comes_out_and_is_not_to_be_read_on_the_way() {
        let (mut a, mut b) = (encrypting_codec(1, 10), encrypting_codec(1, 20));
        let text = b"manager-1.example.org:7000";
        let (one, two) = (a.seal(text).unwrap(), a.seal(text).unwrap());
        assert!(!one.windows(7).any(|part| part == b"manager"));
        assert_ne!(one[HEADER_BYTES..], two[HEADER_BYTES..]);
        assert_eq!(b.open(&one).as_deref(), Ok(&text[..]));
        assert_eq!(b.open(&one), Err(PacketError::Replayed));
        let full = a.seal(&[7; MAX_BODY_BYTES]).unwrap();
        assert_eq!(full.len(), MAX_PACKET_BYTES);
        assert!(b.open(&full).is_ok());
    }

    #[test]
    fn a_key_that_encrypts_takes_nothing_in_the_clear_and_the_other_way_round() {
        let (mut plain, mut secret) = (codec(&[1], 10), encrypting_codec(1, 20));
        let clear = plain.seal(b"hello").unwrap();
        assert_eq!(secret.open(&clear), Err(PacketError::Malformed));
        let encrypted = secret.seal(b"hello").unwrap();
        assert_eq!(plain.open(&encrypted), Err(PacketError::Malformed));
    }
}
