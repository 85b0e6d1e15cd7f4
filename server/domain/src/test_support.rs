//! Fixtures that the tests of several modules share.

use uuid::Uuid;

use crate::{Command, Digest, TokenRecord, TokenRole};

impl Command {
    /// The first command of a new group.
    pub(crate) fn test_bootstrap() -> Self {
        Self::Bootstrap {
            group_id: Uuid::from_u128(1),
            first_token: TokenRecord {
                id: Uuid::nil(),
                name: "admin".into(),
                role: TokenRole::Admin,
                sha256: Digest([0; 32]),
                created_by: "bootstrap".into(),
                expires_ms: None,
            },
        }
    }
}
