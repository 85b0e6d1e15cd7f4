//! The token signature algorithms that KrakenD supports.

/// A token's signature algorithm (RFC 7518, section 3.1, and RFC 8037).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JwsAlgorithm {
    EdDsa,
    Hs256,
    Hs384,
    Hs512,
    Rs256,
    Rs384,
    Rs512,
    Es256,
    Es384,
    Es512,
    Ps256,
    Ps384,
    Ps512,
}

const NAMES: [(&str, JwsAlgorithm); 13] = [
    ("EdDSA", JwsAlgorithm::EdDsa),
    ("HS256", JwsAlgorithm::Hs256),
    ("HS384", JwsAlgorithm::Hs384),
    ("HS512", JwsAlgorithm::Hs512),
    ("RS256", JwsAlgorithm::Rs256),
    ("RS384", JwsAlgorithm::Rs384),
    ("RS512", JwsAlgorithm::Rs512),
    ("ES256", JwsAlgorithm::Es256),
    ("ES384", JwsAlgorithm::Es384),
    ("ES512", JwsAlgorithm::Es512),
    ("PS256", JwsAlgorithm::Ps256),
    ("PS384", JwsAlgorithm::Ps384),
    ("PS512", JwsAlgorithm::Ps512),
];

pub const JWS_ALGORITHM_NAMES: [&str; 13] = crate::config::schema::names_in(&NAMES);

impl JwsAlgorithm {
    /// Looks up an algorithm by its `alg` name. `none` is not accepted.
    pub fn from_name(name: &str) -> Option<Self> {
        let found = NAMES.iter().find(|(known, _)| *known == name);
        found.map(|(_, algorithm)| *algorithm)
    }

    pub fn name(self) -> &'static str {
        let found = NAMES.iter().find(|(_, algorithm)| *algorithm == self);
        found.map_or("", |(name, _)| *name)
    }

    /// A comma-separated list of all algorithm names, for error messages.
    pub fn names() -> String {
        JWS_ALGORITHM_NAMES.join(", ")
    }
}
