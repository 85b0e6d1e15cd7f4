//! The JSON representation of a single key (RFC 7517).

use serde::Deserialize;

use super::decode;
use super::error::KeyError;

/// The JWK members that the gateway uses, still base64url-encoded.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub struct Jwk {
    pub kty: String,
    pub kid: String,
    pub crv: String,
    pub x5t: String,
    #[serde(rename = "x5t#S256")]
    pub x5t_s256: String,
    pub k: Option<String>,
    pub x: Option<String>,
    pub y: Option<String>,
    pub n: Option<String>,
    pub e: Option<String>,
    pub d: Option<String>,
    pub p: Option<String>,
    pub q: Option<String>,
}

/// Decodes a required base64url member of a key.
pub fn decode_bytes(member: &Option<String>, name: &str) -> Result<Vec<u8>, KeyError> {
    let text = member.as_deref().filter(|text| !text.is_empty());
    let text = text.ok_or_else(|| KeyError::MissingMember(name.to_owned()))?;
    decode(text).ok_or_else(|| KeyError::InvalidBase64(name.to_owned()))
}

/// Decodes a required member that holds a big-endian integer, and strips its leading zeros.
pub fn decode_integer(member: &Option<String>, name: &str) -> Result<Vec<u8>, KeyError> {
    let bytes = decode_bytes(member, name)?;
    let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
    Ok(bytes.into_iter().skip(zeros).collect())
}

impl Jwk {
    /// The key's elliptic curve point in uncompressed form (SEC 1, section 2.3.3).
    pub fn ec_point(&self, coordinate_bytes: usize) -> Result<Vec<u8>, KeyError> {
        let (x, y) = (decode_bytes(&self.x, "x")?, decode_bytes(&self.y, "y")?);
        if x.len() != coordinate_bytes || y.len() != coordinate_bytes {
            return Err(KeyError::CoordinateLength {
                curve: self.crv.clone(),
                bytes: coordinate_bytes,
            });
        }
        Ok([&[4], &x[..], &y[..]].concat())
    }
}
