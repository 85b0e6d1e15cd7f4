//! Licences: compact JWS (RFC 7515) with `HS256` or `EdDSA`.

mod error;
mod key;
#[cfg(test)]
mod tests;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use krakend_domain::{ClusterState, LicenseClaims};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::clock::rfc3339;

pub use error::LicenseError;
pub use key::{IssuerKey, LicenseKey, LicenseKeyError, SigningAlgorithm};

const MAX_TOKEN_BYTES: usize = 16 * 1024;
const MAX_TEXT_CHARS: usize = 255;
const MAX_FEATURES: usize = 64;
const MAX_GRACE_DAYS: u32 = 3_660;
/// Last second of the year 9999.
const MAX_TIME_S: u64 = 253_402_300_799;

/// A licence whose signature verifies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedLicense {
    pub claims: LicenseClaims,
    /// The ids of the groups that may install the licence. If empty, any group may.
    pub groups: Vec<String>,
}

/// This group's current and former ids. A licence stays valid across a restore or recovery, which changes the id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupLineage {
    pub current: Option<Uuid>,
    pub former: Vec<Uuid>,
}

impl GroupLineage {
    pub fn of(state: &ClusterState) -> Self {
        Self {
            current: state.meta().group_id,
            former: state.lineage().map(|group| group.group_id).collect(),
        }
    }

    fn includes(&self, text: &str) -> bool {
        let id = Uuid::parse_str(text).ok();
        id.is_some_and(|id| self.current == Some(id) || self.former.contains(&id))
    }
}

#[derive(Serialize, Deserialize)]
struct JwsHeader {
    alg: String,
    #[serde(default)]
    typ: String,
    /// Extensions that a verifier must understand (RFC 7515, 4.1.11). None is supported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    crit: Option<serde_json::Value>,
}

/// The claims as encoded in the token, with times in seconds as in RFC 7519.
#[derive(Serialize, Deserialize)]
struct WireClaims {
    sub: String,
    level: String,
    max_nodes: u32,
    #[serde(default)]
    features: Vec<String>,
    #[serde(deserialize_with = "seconds")]
    nbf: u64,
    #[serde(deserialize_with = "seconds")]
    exp: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    grace_days: Option<u32>,
    /// The ids of the groups that the licence is issued for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    aud: Option<AudienceClaim>,
}

/// A string or a list of strings (RFC 7519, 4.1.3). Some libraries write a list even for a single value.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum AudienceClaim {
    One(String),
    Several(Vec<String>),
}

impl AudienceClaim {
    fn of(mut groups: Vec<String>) -> Option<Self> {
        match groups.len() {
            0 => None,
            1 => groups.pop().map(Self::One),
            _ => Some(Self::Several(groups)),
        }
    }

    fn into_groups(self) -> Vec<String> {
        match self {
            Self::One(group) => vec![group],
            Self::Several(groups) => groups,
        }
    }
}

/// Seconds since 1970, which may have a fraction (RFC 7519, 2).
fn seconds<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    let number = serde_json::Number::deserialize(deserializer)?;
    let whole = number.as_u64();
    // An absurdly large value saturates, and is later rejected as too far in the future.
    let whole = whole.or_else(|| number.as_f64().filter(|it| *it >= 0.0).map(|it| it as u64));
    whole.ok_or_else(|| serde::de::Error::custom("a time is before 1970"))
}

/// Parses the licence in `token` and verifies that one of `keys` signed it. Does not check its validity period or group.
pub fn read(keys: &[LicenseKey], token: &str) -> Result<SignedLicense, LicenseError> {
    let token = token.trim();
    if token.len() > MAX_TOKEN_BYTES {
        return Err(LicenseError::Malformed);
    }
    let (signed, signature) = token.rsplit_once('.').ok_or(LicenseError::Malformed)?;
    let (header, claims) = signed.split_once('.').ok_or(LicenseError::Malformed)?;
    let decode = |part: &str| {
        let bytes = URL_SAFE_NO_PAD.decode(part);
        bytes.map_err(|_| LicenseError::Malformed)
    };
    let header: JwsHeader =
        serde_json::from_slice(&decode(header)?).map_err(|_| LicenseError::Malformed)?;
    let signature = decode(signature)?;
    let claims = decode(claims)?;
    if header.crit.is_some() {
        return Err(LicenseError::Claims(
            "its header asks for extensions (`crit`) that are not known here".into(),
        ));
    }
    // The key determines the algorithm. The header's `alg` only has to match it.
    let mut matching = keys
        .iter()
        .filter(|key| key.algorithm() == header.alg)
        .peekable();
    if matching.peek().is_none() {
        let mut expected: Vec<_> = keys.iter().map(LicenseKey::algorithm).collect();
        expected.dedup();
        return Err(LicenseError::Algorithm {
            found: header
                .alg
                .chars()
                .filter(|c| !c.is_control())
                .take(20)
                .collect(),
            expected: expected.join(" or "),
        });
    }
    if !matching.any(|key| key.verifies(signed.as_bytes(), &signature)) {
        return Err(LicenseError::Signature);
    }
    let wire: WireClaims =
        serde_json::from_slice(&claims).map_err(|error| LicenseError::Claims(error.to_string()))?;
    wire.check().map_err(LicenseError::Claims)?;
    Ok(wire.into_license())
}

/// Name of the first of `keys` that signed `token`.
pub fn signer(keys: &[LicenseKey], token: &str) -> Option<String> {
    let (signed, signature) = token.trim().rsplit_once('.')?;
    let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
    let signed = signed.as_bytes();
    let signer = keys.iter().find(|key| key.verifies(signed, &signature));
    signer.map(LicenseKey::name)
}

/// Verifies and returns the licence in `token`. Fails unless it may be installed at `now_ms` in one of `groups`.
pub fn verify(
    keys: &[LicenseKey],
    token: &str,
    now_ms: u64,
    groups: &GroupLineage,
) -> Result<SignedLicense, LicenseError> {
    let license = read(keys, token)?;
    license.check(now_ms, groups)?;
    Ok(license)
}

impl SignedLicense {
    /// Checks whether the licence may be installed. An already installed licence that expires enters its grace period instead of
    /// being rejected.
    pub fn check(&self, now_ms: u64, groups: &GroupLineage) -> Result<(), LicenseError> {
        self.check_group(groups)?;
        if now_ms < self.claims.not_before_ms {
            return Err(LicenseError::NotYetValid(rfc3339(
                self.claims.not_before_ms,
            )));
        }
        if now_ms >= self.claims.expires_ms {
            return Err(LicenseError::Expired(rfc3339(self.claims.expires_ms)));
        }
        Ok(())
    }

    pub fn check_group(&self, groups: &GroupLineage) -> Result<(), LicenseError> {
        let Some(named) = self.named_group() else {
            return Ok(());
        };
        if self.groups.iter().any(|it| groups.includes(it)) {
            Ok(())
        } else {
            Err(LicenseError::OtherGroup {
                licensed_group: named.chars().filter(|c| !c.is_control()).take(60).collect(),
                current_group: groups.current,
            })
        }
    }

    /// Formats the groups that may install the licence, for display.
    pub fn named_group(&self) -> Option<String> {
        (!self.groups.is_empty()).then(|| self.groups.join(", "))
    }

    /// Signs the licence and returns it as a compact JWS.
    pub fn issue(&self, key: &IssuerKey) -> Result<String, LicenseError> {
        let header = JwsHeader {
            alg: key.algorithm().into(),
            typ: "JWT".into(),
            crit: None,
        };
        let wire = WireClaims::of(self);
        wire.check().map_err(LicenseError::Claims)?;
        let encode_part = |json: serde_json::Result<Vec<u8>>| match json {
            Ok(bytes) => Ok(URL_SAFE_NO_PAD.encode(bytes)),
            Err(error) => Err(LicenseError::Claims(error.to_string())),
        };
        let header = encode_part(serde_json::to_vec(&header))?;
        let body = encode_part(serde_json::to_vec(&wire))?;
        let signed = format!("{header}.{body}");
        let signature = URL_SAFE_NO_PAD.encode(key.sign(signed.as_bytes()));
        Ok(format!("{signed}.{signature}"))
    }
}

/// Returns the group named in a token without verifying it, for displaying the installed licence.
pub fn named_group(token: &str) -> Option<String> {
    let body = token.trim().split('.').nth(1)?;
    let wire: WireClaims = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(body).ok()?).ok()?;
    wire.into_license().named_group()
}

impl WireClaims {
    fn check(&self) -> Result<(), String> {
        let texts = [&self.sub, &self.level].into_iter().chain(&self.features);
        let is_invalid = |text: &&String| {
            text.is_empty()
                || text.chars().count() > MAX_TEXT_CHARS
                || text.chars().any(char::is_control)
        };
        if let Some(text) = texts.clone().find(is_invalid) {
            let text: String = text.chars().filter(|c| !c.is_control()).take(40).collect();
            return Err(format!(
                "{text:?} must have 1 to {MAX_TEXT_CHARS} characters"
            ));
        }
        if self.features.len() > MAX_FEATURES {
            return Err(format!("it has more than {MAX_FEATURES} features"));
        }
        if self.exp <= self.nbf || self.exp > MAX_TIME_S {
            return Err(format!(
                "`exp` ({}) must come after `nbf` ({}) and before the year 10000",
                self.exp, self.nbf
            ));
        }
        if self.grace_days.is_some_and(|days| days > MAX_GRACE_DAYS) {
            return Err(format!("`grace_days` is more than {MAX_GRACE_DAYS}"));
        }
        Ok(())
    }

    fn into_license(self) -> SignedLicense {
        SignedLicense {
            claims: LicenseClaims {
                subscriber: self.sub,
                level: self.level,
                max_nodes: self.max_nodes,
                features: self.features,
                not_before_ms: self.nbf * 1000,
                expires_ms: self.exp * 1000,
                grace_days: self.grace_days,
            },
            groups: self.aud.map_or_else(Vec::new, AudienceClaim::into_groups),
        }
    }

    fn of(license: &SignedLicense) -> Self {
        let claims = &license.claims;
        Self {
            sub: claims.subscriber.clone(),
            level: claims.level.clone(),
            max_nodes: claims.max_nodes,
            features: claims.features.clone(),
            nbf: claims.not_before_ms / 1000,
            exp: claims.expires_ms / 1000,
            grace_days: claims.grace_days,
            aud: AudienceClaim::of(license.groups.clone()),
        }
    }
}
