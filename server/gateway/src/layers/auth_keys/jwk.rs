//! One key as it is written (RFC 7517).

use serde::Deserialize;

use super::decode;

/// The members that count, still encoded.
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

/// The bytes of a member.
pub fn decode_bytes(member: &Option<String>, name: &str) -> Result<Vec<u8>, String> {
    let text = member.as_deref().filter(|text| !text.is_empty());
    let text = text.ok_or_else(|| format!("the key has no {name:?}"))?;
    decode(text).ok_or_else(|| format!("{name:?} of the key is not valid base64url"))
}

/// The same for a number, without leading zeros.
pub fn decode_integer(member: &Option<String>, name: &str) -> Result<Vec<u8>, String> {
    let bytes = decode_bytes(member, name)?;
    let zeros = bytes.iter().take_while(|byte| **byte == 0).count();
    Ok(bytes.into_iter().skip(zeros).collect())
}

impl Jwk {
    /// The point of an elliptic curve, uncompressed (SEC 1, section 2.3.3).
    pub fn ec_point(&self, coordinate_bytes: usize) -> Result<Vec<u8>, String> {
        let (x, y) = (decode_bytes(&self.x, "x")?, decode_bytes(&self.y, "y")?);
        if x.len() != coordinate_bytes || y.len() != coordinate_bytes {
            return Err(format!(
                "x and y of a key on {} must have {coordinate_bytes} bytes each",
                self.crv
            ));
        }
        Ok([&[4], &x[..], &y[..]].concat())
    }
}
