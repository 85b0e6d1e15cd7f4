//! The edits with which operators set and remove resources.

use serde::{Deserialize, Serialize};

use crate::table::extensible::has_added_field;
use crate::{
    AccessSettings, AlertingCommand, ClusterState, Command, CommandError, DestinationConfig,
    DestinationRouting, ExternalCheck, FleetName, FleetVariables, GatewayKind, IdentityCommand,
    JudgeSettings, NotificationCommand, Objective, PolicyEnforcement, Precondition,
    PromotionCommand, PromotionRule, ResourceKey, RolloutPolicy, SAFE_DEFAULTS_LEVEL,
    SignInProvider, SignInRule, Team, TeamCommand,
};

/// Replaces or removes one resource. Append variants at the end: the position is the wire format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Edit {
    Remove(ResourceKey),
    /// Creates the fleet if need be. Without a gateway, the declared one stays.
    Fleet(FleetName, Option<GatewayKind>),
    Policy(FleetName, Box<RolloutPolicy>),
    Judge(FleetName, JudgeSettings),
    Check(FleetName, String, Box<ExternalCheck>),
    Enforcement(FleetName, PolicyEnforcement),
    /// Holds the reason.
    Freeze(FleetName, String),
    PromotionRule(FleetName, PromotionRule),
    Variables(FleetName, FleetVariables),
    Objective(FleetName, String, Objective),
    Team(FleetName, String, Box<Team>),
    Destination(String, Box<DestinationConfig>, DestinationRouting),
    SignInProvider(String, Box<SignInProvider>),
    SignInRule(String, Box<SignInRule>),
    RuleCombination(bool),
    AccessSettings(AccessSettings),
}

/// Edits that take effect together, in their order, or not at all.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct EditBatch {
    /// All must hold before the first edit.
    pub preconditions: Vec<Precondition>,
    pub edits: Vec<Edit>,
    /// The caller's name.
    pub by: String,
    /// The reason for the edits, for the audit trail.
    pub message: String,
}

/// One edit, as a group at feature level 14 takes it.
#[derive(Debug)]
pub struct ReleasedEdit {
    pub precondition: Option<Precondition>,
    pub command: Command,
}

impl Edit {
    pub fn resource(&self) -> ResourceKey {
        match self {
            Self::Remove(resource) => resource.clone(),
            Self::Fleet(fleet, _) => ResourceKey::Fleet(fleet.clone()),
            Self::Policy(fleet, _) => ResourceKey::Policy(fleet.clone()),
            Self::Judge(fleet, _) => ResourceKey::Judge(fleet.clone()),
            Self::Check(fleet, name, _) => ResourceKey::Check(fleet.clone(), name.clone()),
            Self::Enforcement(fleet, _) => ResourceKey::Enforcement(fleet.clone()),
            Self::Freeze(fleet, _) => ResourceKey::Freeze(fleet.clone()),
            Self::PromotionRule(fleet, _) => ResourceKey::PromotionRule(fleet.clone()),
            Self::Variables(fleet, _) => ResourceKey::Variables(fleet.clone()),
            Self::Objective(fleet, name, _) => ResourceKey::Objective(fleet.clone(), name.clone()),
            Self::Team(fleet, name, _) => ResourceKey::Team(fleet.clone(), name.clone()),
            Self::Destination(name, ..) => ResourceKey::Destination(name.clone()),
            Self::SignInProvider(name, _) => ResourceKey::SignInProvider(name.clone()),
            Self::SignInRule(name, _) => ResourceKey::SignInRule(name.clone()),
            Self::RuleCombination(_) => ResourceKey::RuleCombination,
            Self::AccessSettings(_) => ResourceKey::AccessSettings,
        }
    }

    /// The released command that has this edit's effect, and so defines it at every level.
    #[rustfmt::skip]
    pub fn command(&self, by: &str) -> Result<Command, CommandError> {
        use ResourceKey as Key;
        let by = by.to_owned();
        let alerting = |command| Command::Alerting(Box::new(command));
        let identity = |command| Command::Identity(Box::new(command));
        Ok(match self.clone() {
            Self::Fleet(name, None)                   => Command::CreateFleet { name, by },
            Self::Fleet(name, Some(gateway))          => Command::DeclareFleet { name, gateway, by },
            Self::Remove(Key::Fleet(name))            => Command::RemoveFleet { name, by },
            Self::Policy(fleet, policy)               => Command::SetPolicy { fleet, policy: Some(*policy), by },
            Self::Remove(Key::Policy(fleet))          => Command::SetPolicy { fleet, policy: None, by },
            Self::Judge(fleet, settings)              => Command::SetJudgeSettings { fleet, settings, by },
            Self::Remove(Key::Judge(fleet))           => Command::SetJudgeSettings { fleet, settings: JudgeSettings::default(), by },
            Self::Check(fleet, name, check)           => Command::SetExternalCheck { fleet, name, check: Some(check), by },
            Self::Remove(Key::Check(fleet, name))     => Command::SetExternalCheck { fleet, name, check: None, by },
            Self::Enforcement(fleet, enforcement)     => Command::SetEnforcement { fleet, enforcement: Some(enforcement), by },
            Self::Remove(Key::Enforcement(fleet))     => Command::SetEnforcement { fleet, enforcement: None, by },
            Self::Freeze(fleet, reason)               => Command::SetFreeze { fleet, reason: Some(reason), by },
            Self::Remove(Key::Freeze(fleet))          => Command::SetFreeze { fleet, reason: None, by },
            Self::PromotionRule(fleet, rule)          => PromotionCommand::SetRule { rule: Some(rule), by }.in_fleet(&fleet),
            Self::Remove(Key::PromotionRule(fleet))   => PromotionCommand::SetRule { rule: None, by }.in_fleet(&fleet),
            Self::Variables(fleet, variables)         => PromotionCommand::SetVariables { variables, by }.in_fleet(&fleet),
            Self::Remove(Key::Variables(fleet))       => PromotionCommand::SetVariables { variables: FleetVariables::default(), by }.in_fleet(&fleet),
            Self::Objective(fleet, name, objective)   => alerting(AlertingCommand::SetObjective { fleet, name, objective: Some(objective) }),
            Self::Remove(Key::Objective(fleet, name)) => alerting(AlertingCommand::SetObjective { fleet, name, objective: None }),
            Self::Team(fleet, name, team)             => TeamCommand::SetTeam { name, team: Some(*team), by }.in_fleet(&fleet),
            Self::Remove(Key::Team(fleet, name))      => TeamCommand::SetTeam { name, team: None, by }.in_fleet(&fleet),
            Self::Destination(name, config, routing)  => alerting(AlertingCommand::SetDestination { name, config: *config, routing }),
            Self::Remove(Key::Destination(name))      => Command::Notification(Box::new(NotificationCommand::SetDestination { name, config: None })),
            Self::SignInProvider(name, provider)      => identity(IdentityCommand::SetProviderV2 { name, provider: *provider }),
            Self::Remove(Key::SignInProvider(name))   => identity(IdentityCommand::SetProvider { name, provider: None }),
            Self::SignInRule(name, rule)              => identity(IdentityCommand::SetRuleV2 { name, rule: *rule }),
            Self::Remove(Key::SignInRule(name))       => identity(IdentityCommand::SetRule { name, rule: None }),
            Self::RuleCombination(is_combined)        => identity(IdentityCommand::CombineRules(is_combined)),
            Self::AccessSettings(settings)            => identity(IdentityCommand::SetAccessSettings(settings)),
            Self::Remove(resource)                    => return Err(CommandError::NoSuchResource(resource)),
        })
    }
}

impl EditBatch {
    /// Whether the group needs [`Self::released_edits`] in place of [`Command::Apply`]. They cannot
    /// carry an added field, so such a batch waits for the feature level.
    pub fn needs_released_edits(&self, state: &ClusterState) -> bool {
        state.meta.feature_level < SAFE_DEFAULTS_LEVEL && !has_added_field(self)
    }

    /// The adapter for feature level 14, where each edit is a write of its own. Several edits are
    /// tried on a copy of the state first, so that an invalid one does not follow a committed one.
    pub fn released_edits(&self, state: &ClusterState) -> Result<Vec<ReleasedEdit>, CommandError> {
        let precondition_of = |resource: ResourceKey| {
            let mut preconditions = self.preconditions.iter();
            preconditions.find(|precondition| precondition.resource == resource)
        };
        // The request may be a retry, which must reach the log to get its first response.
        if let [edit] = self.edits.as_slice()
            && precondition_of(ResourceKey::Installation).is_none()
            && (self.preconditions.is_empty() || precondition_of(edit.resource()).is_some())
        {
            return Ok(vec![ReleasedEdit {
                precondition: precondition_of(edit.resource()).cloned(),
                command: edit.command(&self.by)?,
            }]);
        }
        for precondition in &self.preconditions {
            state.ensure_revision(&precondition.resource, precondition.revision)?;
        }
        let mut state = state.clone();
        let mut released = Vec::new();
        for edit in &self.edits {
            let command = edit.command(&self.by)?;
            released.push(ReleasedEdit {
                precondition: Some(Precondition::unchanged(&state, edit.resource())),
                command: command.clone(),
            });
            state = state.dry_run(command)?;
        }
        Ok(released)
    }
}
