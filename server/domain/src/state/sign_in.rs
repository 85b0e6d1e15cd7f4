//! Stores the sign-in providers and rules, and ends the tokens of a rule that changes.

use super::summary::AuditSummary;
use super::{ApplyTransaction, ClusterState};
use crate::table::Format;
use crate::{
    AccessSettings, ApplyRule, CommandError, CommandOutput, GrantSet, IdentityCommand, ResourceKey,
    RuleCombination, SignInProvider, SignInRule, TokenOrigin,
};

const MAX_PROVIDERS: usize = 50;
const MAX_RULES: usize = 2_000;

impl ClusterState {
    pub fn access_settings(&self) -> AccessSettings {
        *self.access_settings
    }

    pub fn sign_in_providers(&self) -> impl Iterator<Item = (&String, &SignInProvider)> {
        self.sign_in_providers.iter()
    }

    pub fn sign_in_provider(&self, name: &str) -> Option<&SignInProvider> {
        self.sign_in_providers.get(name)
    }

    pub fn sign_in_rules(&self) -> impl Iterator<Item = (&String, &SignInRule)> {
        self.sign_in_rules.iter()
    }

    pub fn sign_in_rule(&self, name: &str) -> Option<&SignInRule> {
        self.sign_in_rules.get(name)
    }

    pub fn rule_combination(&self) -> RuleCombination {
        *self.rule_combination
    }

    /// Whether somebody whom several rules admit gets the rights of all.
    pub fn combines_rules(&self) -> bool {
        match *self.rule_combination {
            RuleCombination::Initial => self.has_rule(ApplyRule::Grants),
            RuleCombination::Upgraded => false,
            RuleCombination::Chosen { is_combined } => is_combined,
        }
    }

    fn rules_of_provider(&self, provider: &str) -> Vec<String> {
        let rules = self.sign_in_rules();
        let rules = rules.filter(|(_, rule)| rule.provider == provider);
        rules.map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn summarize_identity_command(&self, command: &IdentityCommand) -> AuditSummary {
        match command {
            IdentityCommand::CreateToken(token) => AuditSummary::of_new_token(token),
            IdentityCommand::SetAccessSettings(settings) => AuditSummary {
                before: Some(describe_settings(*self.access_settings)),
                after: Some(describe_settings(*settings)),
                ..AuditSummary::new("set-access-settings", "tokens")
            },
            IdentityCommand::CreateTokenV2 { token, grants } => AuditSummary {
                after: Some(grants.to_string()),
                ..AuditSummary::of_new_token(token)
            },
            IdentityCommand::SetProvider { name, provider } => {
                self.summarize_provider(name, provider.clone().map(Format::migrate).as_ref())
            }
            IdentityCommand::SetProviderV2 { name, provider } => {
                self.summarize_provider(name, Some(provider))
            }
            IdentityCommand::SetRule { name, rule } => {
                self.summarize_rule(name, rule.clone().map(Format::migrate).as_ref())
            }
            IdentityCommand::SetRuleV2 { name, rule } => self.summarize_rule(name, Some(rule)),
            IdentityCommand::CombineRules(is_combined) => AuditSummary {
                before: Some(describe_combination(self.combines_rules())),
                after: Some(describe_combination(*is_combined)),
                ..AuditSummary::new("set-rule-combination", "sign-in rules")
            },
            IdentityCommand::SignOut {
                name,
                revokes_tokens,
                ..
            } => {
                let ended = if *revokes_tokens {
                    "sessions and tokens"
                } else {
                    "sessions"
                };
                AuditSummary {
                    after: Some(format!("{ended} ended")),
                    ..AuditSummary::new("sign-out-person", name)
                }
            }
            IdentityCommand::ConfirmRestore => {
                AuditSummary::new("confirm-restore", format!("epoch {}", self.meta.epoch))
            }
            IdentityCommand::ExchangeTokenV2 { .. }
            | IdentityCommand::ExchangeToken { .. }
            | IdentityCommand::DeriveToken { .. }
            | IdentityCommand::RecordTokenUse(_) => AuditSummary::new("write", "tokens"),
        }
    }

    fn summarize_provider(&self, name: &str, provider: Option<&SignInProvider>) -> AuditSummary {
        let action = match provider {
            Some(_) => "set-sign-in-provider",
            None => "remove-sign-in-provider",
        };
        AuditSummary {
            before: self.sign_in_provider(name).map(describe_provider),
            after: provider.map(describe_provider),
            ..AuditSummary::new(action, name)
        }
    }

    fn summarize_rule(&self, name: &str, rule: Option<&SignInRule>) -> AuditSummary {
        let action = match rule {
            Some(_) => "set-sign-in-rule",
            None => "remove-sign-in-rule",
        };
        AuditSummary {
            before: self.sign_in_rule(name).map(describe_rule),
            after: rule.map(describe_rule),
            ..AuditSummary::new(action, name)
        }
    }
}

fn describe_combination(is_combined: bool) -> String {
    if is_combined {
        "rights add up".into()
    } else {
        "only the highest role counts".into()
    }
}

fn describe_settings(settings: AccessSettings) -> String {
    if settings.isolates_fleet_tokens {
        "every token that is bound to fleets is isolated".into()
    } else {
        "each token is as it was created".into()
    }
}

fn describe_provider(provider: &SignInProvider) -> String {
    let mut text = format!("{}, audience {}", provider.issuer, provider.audience);
    if !provider.owner_claims.is_empty() {
        text += &format!(", owner claims {}", provider.owner_claims.join(" "));
    }
    text
}

fn describe_rule(rule: &SignInRule) -> String {
    let rights = Vec::from_iter(rule.kinds.iter().map(|kind| kind.name())).join(" and ");
    let rights = match &rule.team {
        Some(team) => format!("{rights} for team {team}"),
        None => rights,
    };
    let fleets: Vec<_> = rule.fleets.iter().map(|fleet| fleet.as_str()).collect();
    let fleets = if fleets.is_empty() {
        "all fleets".into()
    } else {
        fleets.join(" ")
    };
    let claims = rule.claims.iter();
    let claims: Vec<_> = claims
        .map(|(claim, values)| format!("{claim}={}", values.join("|")))
        .collect();
    format!(
        "{rights} in {fleets}, for {} with {}",
        rule.provider,
        claims.join(" ")
    )
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_identity_command(
        &mut self,
        command: &IdentityCommand,
    ) -> Result<CommandOutput, CommandError> {
        match command {
            IdentityCommand::CreateToken(token) => {
                self.apply_create_restricted_token(token, &GrantSet::default())
            }
            IdentityCommand::CreateTokenV2 { token, grants } => {
                self.apply_create_restricted_token(token, grants)
            }
            IdentityCommand::ExchangeToken {
                token,
                identity,
                admitted_by,
            } => self.apply_exchange_token(token, &GrantSet::default(), identity, admitted_by),
            IdentityCommand::ExchangeTokenV2 {
                token,
                grants,
                identity,
                admitted_by,
            } => self.apply_exchange_token(token, grants, identity, admitted_by),
            IdentityCommand::DeriveToken {
                parent,
                id,
                sha256,
                expires_ms,
            } => self.apply_derive_token(*parent, *id, *sha256, *expires_ms),
            IdentityCommand::RecordTokenUse(uses) => Ok(self.apply_record_token_use(uses)),
            IdentityCommand::SetAccessSettings(settings) => Ok(self.set_access_settings(*settings)),
            IdentityCommand::SetProvider { name, provider } => match provider {
                Some(provider) => self.set_provider(name, &Format::migrate(provider.clone())),
                None => self.remove_provider(name),
            },
            IdentityCommand::SetRule { name, rule } => match rule {
                Some(rule) => self.set_rule(name, &Format::migrate(rule.clone())),
                None => self.remove_rule(name),
            },
            IdentityCommand::SetProviderV2 { name, provider } => self.set_provider(name, provider),
            IdentityCommand::SetRuleV2 { name, rule } => self.set_rule(name, rule),
            IdentityCommand::CombineRules(is_combined) => Ok(self.combine_rules(*is_combined)),
            IdentityCommand::SignOut {
                name,
                identity,
                revokes_tokens,
                by,
            } => self.apply_sign_out(name, identity, *revokes_tokens, by),
            IdentityCommand::ConfirmRestore => Ok(self.apply_confirm_restore()),
        }
    }

    /// Leaves the rules of an upgraded group as they were meant.
    pub(super) fn keep_highest_rule(&mut self) {
        if !self.state.sign_in_rules.is_empty() {
            *self.state.rule_combination = RuleCombination::Upgraded;
        }
    }

    fn combine_rules(&mut self, is_combined: bool) -> CommandOutput {
        let chosen = RuleCombination::Chosen { is_combined };
        if *self.state.rule_combination == chosen {
            return CommandOutput::Unchanged;
        }
        if self.state.combines_rules() && !is_combined {
            self.remove_exchanged_tokens(
                |_, origin| matches!(origin, TokenOrigin::SignIn { rules } if rules.len() > 1),
            );
        }
        *self.state.rule_combination = chosen;
        CommandOutput::Done
    }

    fn set_access_settings(&mut self, settings: AccessSettings) -> CommandOutput {
        if *self.state.access_settings == settings {
            return CommandOutput::Unchanged;
        }
        *self.state.access_settings = settings;
        CommandOutput::Done
    }

    fn set_provider(
        &mut self,
        name: &str,
        provider: &SignInProvider,
    ) -> Result<CommandOutput, CommandError> {
        let previous = self.state.sign_in_provider(name);
        if previous == Some(provider) {
            return Ok(CommandOutput::Unchanged);
        }
        if previous.is_none() && self.state.sign_in_providers.len() >= MAX_PROVIDERS {
            return Err(too_many("sign-in providers", MAX_PROVIDERS));
        }
        self.state
            .sign_in_providers
            .insert(name.into(), provider.clone());
        self.end_tokens_of_rules(&self.state.rules_of_provider(name));
        Ok(CommandOutput::Done)
    }

    fn remove_provider(&mut self, name: &str) -> Result<CommandOutput, CommandError> {
        if let Some(rule) = self.state.rules_of_provider(name).into_iter().next() {
            let provider = name.into();
            return Err(CommandError::ProviderInUse { provider, rule });
        }
        if self.state.sign_in_providers.remove(name).is_none() {
            let provider = ResourceKey::SignInProvider(name.into());
            return Err(CommandError::NoSuchResource(provider));
        }
        Ok(CommandOutput::Done)
    }

    fn set_rule(&mut self, name: &str, rule: &SignInRule) -> Result<CommandOutput, CommandError> {
        let previous = self.state.sign_in_rule(name);
        if previous == Some(rule) {
            return Ok(CommandOutput::Unchanged);
        }
        if previous.is_none() && self.state.sign_in_rules.len() >= MAX_RULES {
            return Err(too_many("sign-in rules", MAX_RULES));
        }
        if self.state.sign_in_provider(&rule.provider).is_none() {
            let provider = ResourceKey::SignInProvider(rule.provider.clone());
            return Err(CommandError::NoSuchResource(provider));
        }
        for fleet in &rule.fleets {
            self.state.ensure_fleet(fleet)?;
        }
        self.state.sign_in_rules.insert(name.into(), rule.clone());
        self.end_tokens_of_rules(&[name.into()]);
        Ok(CommandOutput::Done)
    }

    fn remove_rule(&mut self, name: &str) -> Result<CommandOutput, CommandError> {
        if self.state.sign_in_rules.remove(name).is_none() {
            let rule = ResourceKey::SignInRule(name.into());
            return Err(CommandError::NoSuchResource(rule));
        }
        self.end_tokens_of_rules(&[name.into()]);
        Ok(CommandOutput::Done)
    }

    fn end_tokens_of_rules(&mut self, names: &[String]) {
        self.remove_exchanged_tokens(|_, origin| match origin {
            TokenOrigin::SignIn { rules } => names.iter().any(|name| rules.contains(name)),
            TokenOrigin::Static | TokenOrigin::Login { .. } => false,
        });
    }
}

fn too_many(resource: &str, limit: usize) -> CommandError {
    CommandError::TooMany {
        resource: resource.into(),
        limit: limit as u64,
    }
}
