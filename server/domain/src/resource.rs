//! Names the resources that operators set, and computes their revisions for conditional updates.

use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::table::{Codec, Extensible, Versioned, extensible::encode};
use crate::{ClusterState, Command, CommandError, Digest, FleetName};

/// A resource that can be read and replaced as a whole. Append variants at the end: the position is
/// the wire format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ResourceKey {
    AccessSettings,
    Fleet(FleetName),
    Policy(FleetName),
    Judge(FleetName),
    Check(FleetName, String),
    Enforcement(FleetName),
    Freeze(FleetName),
    Destination(String),
    SignInProvider(String),
    SignInRule(String),
    License,
    Objective(FleetName, String),
    Silence(u64),
    Team(FleetName, String),
    /// The serving and the newest version and the teams, from which a manager composes a version.
    Composition(FleetName),
    /// A team's publications. Their revision changes when one is added.
    TeamEndpoints(FleetName, String),
    Declarations(FleetName),
    RuleCombination,
    PromotionRule(FleetName),
    Variables(FleetName),
    /// All of [`ClusterState::resources`] together.
    Installation,
}

impl ResourceKey {
    pub fn fleet(&self) -> Option<&FleetName> {
        match self {
            Self::Fleet(fleet)
            | Self::Policy(fleet)
            | Self::Judge(fleet)
            | Self::Check(fleet, _)
            | Self::Enforcement(fleet)
            | Self::Freeze(fleet)
            | Self::Objective(fleet, _)
            | Self::Team(fleet, _)
            | Self::Composition(fleet)
            | Self::TeamEndpoints(fleet, _)
            | Self::Declarations(fleet)
            | Self::PromotionRule(fleet)
            | Self::Variables(fleet) => Some(fleet),
            _ => None,
        }
    }

    /// The name that tells the resource from others of its kind and fleet.
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Check(_, name)
            | Self::Objective(_, name)
            | Self::Team(_, name)
            | Self::TeamEndpoints(_, name)
            | Self::Destination(name)
            | Self::SignInProvider(name)
            | Self::SignInRule(name) => Some(name),
            _ => None,
        }
    }
}

/// The revision that a write needs a resource to have. `None` means that it must not exist.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Precondition {
    pub resource: ResourceKey,
    pub revision: Option<Digest>,
}

impl Precondition {
    /// Holds while the resource is as it is in `state`.
    pub fn unchanged(state: &ClusterState, resource: ResourceKey) -> Self {
        Self {
            revision: state.revision(&resource),
            resource,
        }
    }

    /// Holds while the fleet has the teams and the serving version that it has in `state`.
    pub fn same_composition(state: &ClusterState, fleet: &FleetName) -> Self {
        Self::unchanged(state, ResourceKey::Composition(fleet.clone()))
    }

    pub fn wrap(self, command: Command) -> Command {
        Command::Conditional {
            resource: self.resource,
            revision: self.revision,
            command: Box::new(command),
        }
    }
}

impl fmt::Display for ResourceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AccessSettings => f.write_str("access settings"),
            Self::RuleCombination => f.write_str("combination of sign-in rules"),
            Self::Fleet(fleet) => write!(f, "fleet {fleet}"),
            Self::Policy(fleet) => write!(f, "policy of fleet {fleet}"),
            Self::Judge(fleet) => write!(f, "judge of fleet {fleet}"),
            Self::Check(fleet, name) => write!(f, "check {name} of fleet {fleet}"),
            Self::Enforcement(fleet) => write!(f, "enforcement of fleet {fleet}"),
            Self::Declarations(fleet) => write!(f, "rule for declarations of fleet {fleet}"),
            Self::PromotionRule(fleet) => write!(f, "promotion rule of fleet {fleet}"),
            Self::Variables(fleet) => write!(f, "list of variables of fleet {fleet}"),
            Self::Freeze(fleet) => write!(f, "freeze of fleet {fleet}"),
            Self::Destination(name) => write!(f, "destination {name}"),
            Self::SignInProvider(name) => write!(f, "sign-in provider {name}"),
            Self::SignInRule(name) => write!(f, "sign-in rule {name}"),
            Self::Objective(fleet, name) => write!(f, "objective {name} of fleet {fleet}"),
            Self::Silence(id) => write!(f, "silence {id}"),
            Self::Team(fleet, name) => write!(f, "team {name} of fleet {fleet}"),
            Self::Composition(fleet) => write!(f, "serving version of fleet {fleet}"),
            Self::TeamEndpoints(_, name) => write!(f, "list of endpoints of team {name}"),
            Self::License => f.write_str("licence"),
            Self::Installation => f.write_str("installation"),
        }
    }
}

impl ClusterState {
    /// The digest of what an operator has set for a resource, or `None` if it does not exist. The
    /// digest covers secrets, so it must not be shown as it is.
    pub fn revision(&self, key: &ResourceKey) -> Option<Digest> {
        let level = self.meta.feature_level;
        let encoded = match key {
            ResourceKey::AccessSettings => encode(&*self.access_settings),
            ResourceKey::Fleet(fleet) => {
                self.fleet(fleet)?;
                // A conditional removal must notice a key that was added meanwhile.
                encode(&(self.declared_gateway(fleet), self.has_access_entries(fleet)))
            }
            ResourceKey::Policy(fleet) => encode(self.policy(fleet)?),
            ResourceKey::Judge(fleet) => {
                self.fleet(fleet)?;
                encode(&self.fleet_judge(fleet).settings)
            }
            ResourceKey::Check(fleet, name) => encode(self.fleet_judge(fleet).checks.get(name)?),
            ResourceKey::Enforcement(fleet) => encode(&self.enforcement(fleet)?),
            ResourceKey::Declarations(fleet) => {
                self.fleet(fleet)?;
                encode(&self.requires_declarations(fleet))
            }
            ResourceKey::PromotionRule(fleet) => encode(self.promotion_rule(fleet)?),
            ResourceKey::Variables(fleet) => {
                self.fleet(fleet)?;
                encode(self.fleet_variables(fleet))
            }
            ResourceKey::Freeze(fleet) => encode(self.freeze(fleet)?),
            ResourceKey::Destination(name) => {
                encode(&(&self.destination(name)?.config, self.routings.get(name)))
            }
            ResourceKey::Objective(fleet, name) => encode(self.objective(fleet, name)?),
            ResourceKey::Silence(id) => encode(self.label_silences.get(id)?),
            ResourceKey::SignInProvider(name) => {
                Extensible::<Versioned>::encode(self.sign_in_provider(name)?, level)?
            }
            ResourceKey::SignInRule(name) => {
                Extensible::<Versioned>::encode(self.sign_in_rule(name)?, level)?
            }
            ResourceKey::RuleCombination => encode(&*self.rule_combination),
            ResourceKey::Team(fleet, name) => encode(self.team(fleet, name)?),
            ResourceKey::Composition(fleet) => {
                let teams = Vec::from_iter(self.teams(fleet));
                let newest = self.fleet(fleet).map(|record| record.newest);
                encode(&(self.serving_version(fleet), newest, teams))
            }
            ResourceKey::TeamEndpoints(fleet, name) => {
                let newest = self.newest_change(fleet, &crate::Owner::Team(name.clone()));
                encode(&(
                    newest.map(|change| change.id.number()),
                    self.team(fleet, name),
                ))
            }
            ResourceKey::License => encode(&self.license()?.token),
            ResourceKey::Installation => {
                let resources = self.resources().into_iter();
                encode(&Vec::from_iter(
                    resources.map(|resource| Precondition::unchanged(self, resource)),
                ))
            }
        };
        Some(Digest(Sha256::digest(encoded).into()))
    }

    /// The resources that operators have set, or may have. A fleet comes before its own.
    pub fn resources(&self) -> Vec<ResourceKey> {
        use ResourceKey as Key;
        let mut keys = Vec::new();
        for fleet in self.fleets.keys() {
            let settings = [
                Key::Fleet,
                Key::Policy,
                Key::Judge,
                Key::Variables,
                Key::Enforcement,
                Key::Freeze,
                Key::PromotionRule,
            ];
            keys.extend(settings.map(|key| key(fleet.clone())));
            let checks = self.fleet_judge(fleet).checks.keys();
            keys.extend(checks.map(|name| Key::Check(fleet.clone(), name.clone())));
        }
        keys.extend(
            self.objectives
                .keys()
                .cloned()
                .map(|(fleet, name)| Key::Objective(fleet, name)),
        );
        keys.extend(
            self.teams
                .keys()
                .cloned()
                .map(|(fleet, name)| Key::Team(fleet, name)),
        );
        keys.extend(self.destinations.keys().cloned().map(Key::Destination));
        keys.extend(
            self.sign_in_providers
                .keys()
                .cloned()
                .map(Key::SignInProvider),
        );
        keys.extend(self.sign_in_rules.keys().cloned().map(Key::SignInRule));
        keys.push(Key::RuleCombination);
        keys
    }

    /// Whether the fleet has API keys or revocations that are in force.
    pub fn has_access_entries(&self, fleet: &FleetName) -> bool {
        let Some(list) = self.access_lists.get(fleet) else {
            return false;
        };
        let mut records = list.records.values();
        records.any(|record| record.entry.is_active(self.meta.time_ms))
    }

    pub(crate) fn ensure_revision(
        &self,
        key: &ResourceKey,
        expected: Option<Digest>,
    ) -> Result<(), CommandError> {
        if self.revision(key) == expected {
            return Ok(());
        }
        Err(CommandError::StaleResource(key.clone()))
    }
}
