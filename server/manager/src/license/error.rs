//! The errors of licence verification.

use uuid::Uuid;

/// The reason why a licence is rejected. Each message explains the problem and what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LicenseError {
    #[error("invalid licence: paste the complete text, exactly as it was issued")]
    Malformed,
    #[error("invalid licence claims: {0}: ask the issuer for a new licence")]
    Claims(String),
    #[error(
        "the licence is signed with {found}, and this group verifies {expected}: ask its issuer, or set `license_key_file` to the issuer's key"
    )]
    Algorithm { found: String, expected: String },
    #[error(
        "the licence's signature does not verify: it was changed or cut short, or issued with another key; install the text exactly as it was issued, or set `license_key_file` to the issuer's key. A licence signed with a removed group secret must be reissued"
    )]
    Signature,
    #[error("the licence is not valid until {0}: install it then")]
    NotYetValid(String),
    #[error("the licence expired on {0}: ask its issuer for a newer one")]
    Expired(String),
    #[error(
        "the licence was issued for group {licensed_group}, and this is group {}: ask its issuer for one for this group (`krakend-cluster-manager status` shows its id)",
        .current_group.map_or_else(|| "(not formed yet)".to_owned(), |it| it.to_string())
    )]
    OtherGroup {
        licensed_group: String,
        current_group: Option<Uuid>,
    },
}

impl LicenseError {
    /// The stable problem type under which the API reports this error.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Malformed => "license-malformed",
            Self::Claims(_) => "license-claims",
            Self::Algorithm { .. } => "license-algorithm",
            Self::Signature => "license-signature",
            Self::NotYetValid(_) => "license-not-yet-valid",
            Self::Expired(_) => "license-expired",
            Self::OtherGroup { .. } => "license-other-group",
        }
    }
}
