//! Fixture commands for sign-in, enforced policies and the further audit trails.

use krakend_domain::{
    AccessSettings, AuditTrail, Command, Digest, FleetName, IdentityCommand, NewToken,
    ObservedRequest, PolicyEnforcement, ResourceKey, SignInProviderV1, SignInRuleV1, TokenGrant,
    TokenRecord, TokenRole, TokenScope,
};
use uuid::Uuid;

use super::{actor, audited};
use crate::support::now_ms;

pub fn commands() -> Vec<Command> {
    let provider = SignInProviderV1 {
        issuer: "http://127.0.0.1:9".into(),
        audience: "gateways".into(),
        browser: None,
        keys: None,
        ca_pem: None,
    };
    let rule = SignInRuleV1 {
        provider: "ci".into(),
        claims: [("project_id".into(), vec!["17".into()])].into(),
        role: TokenRole::Viewer,
        grant: Some(TokenGrant::Check),
        fleets: [FleetName::default_fleet()].into(),
        ttl_s: None,
        team: None,
    };
    let token = NewToken {
        record: TokenRecord {
            id: Uuid::from_u128(130),
            name: "pull-requests".into(),
            role: TokenRole::Viewer,
            sha256: Digest([130; 32]),
            created_by: "admin".into(),
            expires_ms: None,
        },
        scope: TokenScope::default(),
        is_isolated: true,
        grant: Some(TokenGrant::Check),
        teams: Default::default(),
    };
    let identity_commands = [
        IdentityCommand::SetProvider {
            name: "ci".into(),
            provider: Some(provider),
        },
        IdentityCommand::SetRule {
            name: "check".into(),
            rule: Some(rule),
        },
        IdentityCommand::CreateToken(token),
        IdentityCommand::SetAccessSettings(AccessSettings {
            isolates_fleet_tokens: true,
        }),
    ];
    let mut commands =
        Vec::from(identity_commands.map(|command| audited(Command::Identity(Box::new(command)))));
    commands.push(audited(Command::SetEnforcement {
        fleet: FleetName::default_fleet(),
        enforcement: Some(PolicyEnforcement::default()),
        by: "admin".into(),
    }));
    let removal = Command::SetPolicy {
        fleet: FleetName::default_fleet(),
        policy: None,
        by: "admin".into(),
    };
    commands.push(Command::Overriding {
        reason: "migration".into(),
        command: Box::new(audited(removal)),
    });
    commands.push(Command::Conditional {
        resource: ResourceKey::SignInRule("other".into()),
        revision: None,
        command: Box::new(Command::Tick),
    });
    commands.push(Command::RecordRequest(Box::new(ObservedRequest {
        trail: AuditTrail::Access,
        time_ms: now_ms(),
        actor: actor(),
        action: "read-secrets".into(),
        subject: "GET /v1/snapshot".into(),
        fleet: None,
        detail: None,
    })));
    commands
}
