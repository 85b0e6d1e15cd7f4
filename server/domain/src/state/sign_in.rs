//! Stores the sign-in providers and rules, and ends the tokens of a rule that changes.

use super::summary::AuditSummary;
use super::{ApplyTransaction, ClusterState};
use crate::{
    AccessSettings, CommandError, CommandOutput, IdentityCommand, RecordKey, ResourceKey,
    SignInProvider, SignInRule, TokenOrigin,
};

const MAX_PROVIDERS: usize = 50;
const MAX_RULES: usize = 2_000;

impl ClusterState {
    pub fn access_settings(&self) -> AccessSettings {
        self.access_settings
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

    fn rules_of_provider(&self, provider: &str) -> Vec<String> {
        let rules = self.sign_in_rules();
        let rules = rules.filter(|(_, rule)| rule.provider == provider);
        rules.map(|(name, _)| name.clone()).collect()
    }

    pub(super) fn summarize_identity_command(&self, command: &IdentityCommand) -> AuditSummary {
        let verb = |is_set: bool| if is_set { "set" } else { "remove" };
        match command {
            IdentityCommand::CreateToken(token) => AuditSummary::of_new_token(token),
            IdentityCommand::SetAccessSettings(settings) => AuditSummary {
                before: Some(describe_settings(self.access_settings)),
                after: Some(describe_settings(*settings)),
                ..AuditSummary::new("set-access-settings", "tokens")
            },
            IdentityCommand::SetProvider { name, provider } => AuditSummary {
                before: self.sign_in_provider(name).map(describe_provider),
                after: provider.as_ref().map(describe_provider),
                ..AuditSummary::new(
                    &format!("{}-sign-in-provider", verb(provider.is_some())),
                    name,
                )
            },
            IdentityCommand::SetRule { name, rule } => AuditSummary {
                before: self.sign_in_rule(name).map(describe_rule),
                after: rule.as_ref().map(describe_rule),
                ..AuditSummary::new(&format!("{}-sign-in-rule", verb(rule.is_some())), name)
            },
            IdentityCommand::ExchangeToken { .. }
            | IdentityCommand::DeriveToken { .. }
            | IdentityCommand::RecordTokenUse(_) => AuditSummary::new("write", "tokens"),
        }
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
    format!("{}, audience {}", provider.issuer, provider.audience)
}

fn describe_rule(rule: &SignInRule) -> String {
    let rights = rule.grant.map_or(rule.role.name(), |grant| grant.name());
    let rights = match &rule.team {
        Some(team) => format!("{rights} for team {team}"),
        None => rights.into(),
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
            IdentityCommand::CreateToken(token) => self.apply_create_restricted_token(token),
            IdentityCommand::ExchangeToken {
                token,
                identity,
                admitted_by,
            } => self.apply_exchange_token(token, identity, admitted_by),
            IdentityCommand::DeriveToken {
                parent,
                id,
                sha256,
                expires_ms,
            } => self.apply_derive_token(*parent, *id, *sha256, *expires_ms),
            IdentityCommand::RecordTokenUse(uses) => Ok(self.apply_record_token_use(uses)),
            IdentityCommand::SetAccessSettings(settings) => Ok(self.set_access_settings(*settings)),
            IdentityCommand::SetProvider { name, provider } => match provider {
                Some(provider) => self.set_provider(name, provider),
                None => self.remove_provider(name),
            },
            IdentityCommand::SetRule { name, rule } => match rule {
                Some(rule) => self.set_rule(name, rule),
                None => self.remove_rule(name),
            },
        }
    }

    fn set_access_settings(&mut self, settings: AccessSettings) -> CommandOutput {
        if self.state.access_settings == settings {
            return CommandOutput::Unchanged;
        }
        self.state.access_settings = settings;
        self.mark_changed(RecordKey::AccessSettings);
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
        self.mark_changed(RecordKey::SignInProvider(name.into()));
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
        self.mark_changed(RecordKey::SignInProvider(name.into()));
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
        self.mark_changed(RecordKey::SignInRule(name.into()));
        self.end_tokens_of_rules(&[name.into()]);
        Ok(CommandOutput::Done)
    }

    fn remove_rule(&mut self, name: &str) -> Result<CommandOutput, CommandError> {
        if self.state.sign_in_rules.remove(name).is_none() {
            let rule = ResourceKey::SignInRule(name.into());
            return Err(CommandError::NoSuchResource(rule));
        }
        self.mark_changed(RecordKey::SignInRule(name.into()));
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
