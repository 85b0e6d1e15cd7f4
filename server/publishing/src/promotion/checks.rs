//! Refuses a promotion that would submit something else than its caller means, and warns of surprises.

use krakend_document::{endpoint_key, member, route};
use krakend_domain::{ClusterState, Commit, Owner};
use krakend_gateway::Finding;
use krakend_redact::{placeholder, redact_json, without_secrets};
use serde_json::Value;

use super::{Promotion, PromotionError, ServingSource, warning};
use crate::FleetComposer;
use crate::admission::list_names;

impl Promotion {
    pub(super) fn ensure_source_serves(&self, state: &ClusterState) -> Result<(), PromotionError> {
        let Some(expected) = self.expected_source else {
            return Ok(());
        };
        match state.source(&self.from, self.request.kind.owner(), expected) {
            Some(source) if source.is_serving() => Ok(()),
            Some(source) if source.rolled_back_ms.is_some() => {
                Err(PromotionError::SourceRolledBack(self.from.clone()))
            }
            _ => Err(PromotionError::OtherSource(self.from.clone())),
        }
    }

    /// The platform's document is read from the serving version. Endpoints that a team has left there
    /// have the origin's values written out, and have not been tested as part of this source.
    pub(super) fn ensure_nothing_inherited(
        &self,
        state: &ClusterState,
        source: &ServingSource,
    ) -> Result<(), PromotionError> {
        let owner = self.request.kind.owner();
        let Some(recorded) = state.serving_source(&self.from, owner) else {
            return Ok(());
        };
        if *owner != Owner::Platform || recorded.is_template {
            return Ok(());
        }
        let endpoints = member(&source.document, "endpoints").and_then(Value::as_array);
        let inherited = endpoints.into_iter().flatten().filter(|endpoint| {
            let (path, _) = endpoint_key(endpoint);
            recorded.gained.covers(&path)
        });
        let routes = Vec::from_iter(inherited.map(route));
        if routes.is_empty() {
            return Ok(());
        }
        Err(PromotionError::InheritedEndpoints {
            from: self.from.clone(),
            endpoints: list_names(routes.iter().map(String::as_str).collect()),
        })
    }

    pub(super) fn literal_secret_warning(
        &self,
        origin: &FleetComposer,
        source: &ServingSource,
    ) -> Option<Finding> {
        let mut places = Vec::new();
        if has_json_secret(&source.document) {
            places.push("the document");
        }
        for (name, file) in &source.manifest.files {
            let content = origin.file_content(file).unwrap_or_default();
            if has_secret(&content) {
                places.push(name);
            }
        }
        if places.is_empty() {
            return None;
        }
        let message = format!(
            "a secret is written out in {}, and fleet {} gets it too: write ${{secret:NAME}} for one that differs between fleets",
            list_names(places),
            self.fleet
        );
        Some(warning("literal-secret", message))
    }

    pub(super) fn ensure_commit_serves(&self, state: &ClusterState) -> Result<(), PromotionError> {
        let Some(Commit { id, .. }) = &self.request.commit else {
            return Ok(());
        };
        let owner = self.request.kind.owner();
        let serving = state.serving_source(&self.from, owner);
        let digest = state.source_of_commit(&self.from, owner, id);
        let source = digest.and_then(|digest| state.source(&self.from, owner, digest));
        let fleet = self.from.clone();
        let commit = id.clone();
        match source {
            Some(source) if source.is_serving() => Ok(()),
            Some(source) if source.rolled_back_ms.is_some() => {
                Err(PromotionError::RolledBack { fleet, commit })
            }
            Some(_) => {
                let serving = match serving.and_then(|serving| state.commit_of(&fleet, serving)) {
                    Some(serving) => format!("commit {serving:.12}"),
                    None => "a later change".into(),
                };
                Err(PromotionError::OtherCommit {
                    fleet,
                    commit,
                    serving,
                })
            }
            None => Err(PromotionError::NotServed { fleet, commit }),
        }
    }

    /// The origin's platform lacks what belongs to a team there.
    pub(super) fn ensure_same_owners(&self, target: &FleetComposer) -> Result<(), PromotionError> {
        let Ok(serving) = target.serving() else {
            return Ok(());
        };
        if *self.request.kind.owner() != Owner::Platform {
            return Ok(());
        }
        let lost = serving.platform_endpoints().iter().filter(|endpoint| {
            let (path, _) = endpoint_key(endpoint);
            target.state.team_of_path(&self.from, &path).is_some()
        });
        let routes = Vec::from_iter(lost.map(route));
        if routes.is_empty() {
            return Ok(());
        }
        Err(PromotionError::OtherOwners {
            from: self.from.clone(),
            fleet: self.fleet.clone(),
            endpoints: list_names(routes.iter().map(String::as_str).collect()),
        })
    }

    /// A directory of settings for each stage is part of the source, and would go to the wrong one.
    pub(super) fn ensure_same_settings(
        &self,
        source: &ServingSource,
        replaced: Option<&ServingSource>,
    ) -> Result<(), PromotionError> {
        match (
            source.settings_directory(),
            replaced.and_then(ServingSource::settings_directory),
        ) {
            (Some(own), Some(other)) if own != other => Err(self.template_error(format!(
                "it has the settings in {own}, and that fleet has those in {other}"
            ))),
            _ => Ok(()),
        }
    }

    /// An urgent fix may have gone to the target alone.
    pub(super) fn unknown_source_warning(&self, state: &ClusterState) -> Option<Finding> {
        let owner = self.request.kind.owner();
        let replaced = state.serving_source(&self.fleet, owner)?;
        if state.source(&self.from, owner, replaced.digest).is_some() {
            return None;
        }
        let commit = state.commit_of(&self.fleet, replaced);
        let commit = commit.map_or_else(String::new, |commit| format!(" (commit {commit:.12})"));
        let message = format!(
            "this replaces a source{commit} that fleet {} has not had: check that no fix is lost",
            self.from
        );
        Some(warning("replaces-own-source", message))
    }
}

fn has_json_secret(document: &Value) -> bool {
    let mut redacted = document.clone();
    redact_json(&mut redacted, &mut |_| placeholder(None));
    redacted != *document
}

fn has_secret(content: &[u8]) -> bool {
    if let Ok(document) = serde_json::from_slice(content) {
        return has_json_secret(&document);
    }
    std::str::from_utf8(content).is_ok_and(|text| without_secrets(text) != text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_keys_are_secrets_and_public_ones_are_not() {
        let pem =
            |label: &str| format!("-----BEGIN {label}-----\nMIGHAgEA\n-----END {label}-----\n");
        assert!(has_secret(pem("EC PRIVATE KEY").as_bytes()));
        assert!(has_secret(
            br#"{"keys": [{"kty": "oct", "kid": "a", "k": "c2VjcmV0"}]}"#
        ));
        assert!(!has_secret(pem("CERTIFICATE").as_bytes()));
        assert!(!has_secret(
            br#"{"keys": [{"kty": "RSA", "kid": "a", "e": "AQAB"}]}"#
        ));
    }
}
