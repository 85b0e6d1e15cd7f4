//! API types for the file that describes an installation, and for the changes that applying it makes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    AccessSettings, DestinationRequest, Enforcement, ExternalCheckRequest, GatewayKind,
    JudgeSettings, RolloutPolicy, SignInProviderRequest, SignInRuleRequest,
};

/// What operators set in a group, except tokens and configuration versions.
///
/// In a file, a secret is a reference such as `${env:NAME}` or `${file:PATH}`, which the command
/// line resolves. A reference that reaches the API stands for the stored value.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Installation {
    pub access: Option<AccessSettings>,
    pub fleets: BTreeMap<String, FleetDefinition>,
    pub destinations: BTreeMap<String, DestinationRequest>,
    pub sign_in_providers: BTreeMap<String, SignInProviderRequest>,
    pub sign_in_rules: BTreeMap<String, SignInRuleRequest>,
    /// Whether the rights of several rules add up. If it is left out, the setting stays, also with `prune`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub combine_sign_in_rules: Option<bool>,
}

/// A fleet with its policy.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct FleetDefinition {
    /// The engine that documents are checked for until the fleet has nodes.
    pub gateway: Option<GatewayKind>,
    pub policy: Option<RolloutPolicy>,
    pub enforcement: Option<Enforcement>,
    pub judge: Option<JudgeSettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub declarations: Option<crate::DeclarationRule>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub promotion: Option<crate::PromotionRule>,
    /// If it is given, it replaces all of the fleet's variables.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub variables: Option<BTreeMap<String, String>>,
    pub checks: BTreeMap<String, ExternalCheckRequest>,
    pub objectives: BTreeMap<String, crate::ObjectiveDefinition>,
    pub teams: BTreeMap<String, crate::TeamGrant>,
}

/// A field of an [`Installation`] that may hold a secret.
pub struct SecretField<'a> {
    /// The keys that lead to the field in the file.
    pub path: Vec<String>,
    pub value: &'a mut String,
    pub is_url: bool,
    /// Whether a file may spell the value out, because it need not hold a secret.
    pub may_be_literal: bool,
}

impl Installation {
    /// The fields that may hold a secret and have a value.
    pub fn secrets_mut(&mut self) -> Vec<SecretField<'_>> {
        let mut fields = Vec::new();
        for (fleet, definition) in &mut self.fleets {
            for (name, check) in &mut definition.checks {
                let parent = ["fleets", fleet, "checks", name];
                fields.push(secret_field(&parent, "webhook", &mut check.webhook));
                fields.push(secret_field(
                    &parent,
                    "authorization",
                    &mut check.authorization,
                ));
                for (header, value) in &mut check.headers {
                    // The stored name is in lower case.
                    let header = header.to_ascii_lowercase();
                    let path = parent.iter().copied().chain(["headers", &header]);
                    fields.push(Some(SecretField {
                        path: path.map(str::to_owned).collect(),
                        value,
                        is_url: false,
                        may_be_literal: true,
                    }));
                }
            }
        }
        for (name, destination) in &mut self.destinations {
            let parent = ["destinations", name];
            fields.push(secret_field(&parent, "url", &mut destination.url));
            fields.push(secret_field(&parent, "key", &mut destination.key));
            fields.push(secret_field(
                &parent,
                "authorization",
                &mut destination.authorization,
            ));
        }
        for (name, provider) in &mut self.sign_in_providers {
            let parent = ["sign_in_providers", name];
            fields.push(secret_field(
                &parent,
                "client_secret",
                &mut provider.client_secret,
            ));
        }
        fields.into_iter().flatten().collect()
    }
}

fn secret_field<'a>(
    parent: &[&str],
    key: &str,
    value: &'a mut Option<String>,
) -> Option<SecretField<'a>> {
    let path = parent.iter().copied().chain([key]).map(str::to_owned);
    let is_url = matches!(key, "url" | "webhook");
    Some(SecretField {
        path: path.collect(),
        value: value.as_mut()?,
        is_url,
        may_be_literal: is_url,
    })
}

impl SecretField<'_> {
    /// The text between `${` and `}`, if the value is a reference.
    pub fn reference(&self) -> Option<&str> {
        self.value.trim().strip_prefix("${")?.strip_suffix('}')
    }
}

/// How a resource differs from the file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ResourceChange {
    /// The resource's place in the file, such as `fleets.production.policy`.
    pub resource: String,
    /// The resource as the file would have it, without secrets. Null if it is created.
    pub before: Option<Value>,
    /// Null if the resource is deleted. Equal to `before` if only a secret changes.
    pub after: Option<Value>,
}

/// The changes that applying an installation's file makes, in their order.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct InstallationChanges {
    pub changes: Vec<ResourceChange>,
    /// The resources that the file lacks, and that stay because `prune` is not set. They are drift too.
    pub unlisted: Vec<String>,
    /// The secrets that were not compared, because the request has no values for them, or its
    /// caller is no admin.
    pub unchecked_secrets: Vec<String>,
    /// What the changes remove, and what depends on that. Applying them then needs `X-Confirm-Removal`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub consequences: Vec<String>,
    /// Identifies `changes`, except for the values of secrets. Pass it to apply only these.
    #[serde(default)]
    pub digest: String,
}
