//! Builds the commands of the benchmarks that drive the state machine directly.

use std::time::{SystemTime, UNIX_EPOCH};

use krakend_domain::{
    Command, Digest, FleetName, GatewayKind, LicenseClaims, LicenseRecord, Millis, NodeId,
    NodeRegistration, TokenRecord, TokenRole,
};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

/// The admin token of a group that [`founding_commands`] has created.
pub const ADMIN_TOKEN: &str = "token-of-the-benchmark";
pub const AUTHOR: &str = "bench";

pub fn now_ms() -> Millis {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as u64)
}

pub fn digest_of(content: impl AsRef<[u8]>) -> Digest {
    Digest(Sha256::digest(content).into())
}

pub fn node_id(number: u128) -> NodeId {
    NodeId(Uuid::from_u128(number))
}

/// Returns the commands that create a licensed group at a feature level.
pub fn founding_commands(group_id: Uuid, level: u32, max_nodes: u32) -> [Command; 3] {
    let first_token = TokenRecord {
        id: group_id,
        name: "admin".into(),
        role: TokenRole::Admin,
        sha256: digest_of(ADMIN_TOKEN),
        created_by: AUTHOR.into(),
        expires_ms: None,
    };
    let license = LicenseRecord {
        claims: LicenseClaims {
            subscriber: AUTHOR.into(),
            level: "business".into(),
            max_nodes,
            features: vec![],
            not_before_ms: 0,
            expires_ms: u64::MAX,
            grace_days: Some(1),
        },
        token: AUTHOR.into(),
        installed_by: AUTHOR.into(),
        installed_ms: 0,
    };
    [
        Command::Bootstrap {
            group_id,
            first_token,
        },
        Command::RaiseFeatureLevel {
            level,
            by: AUTHOR.into(),
        },
        Command::InstallLicense(license),
    ]
}

pub fn registration(number: u128, fleet: &FleetName) -> NodeRegistration {
    NodeRegistration {
        node_id: node_id(number),
        store_id: Uuid::from_u128(number),
        fleet: fleet.clone(),
        name: format!("node-{number}"),
        gateway_address: String::new(),
        gossip_address: String::new(),
        gateway: GatewayKind::Embedded,
        gateway_version: String::new(),
        version: String::new(),
        lease_until_ms: u64::MAX,
    }
}
