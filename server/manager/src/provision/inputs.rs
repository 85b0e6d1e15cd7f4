//! Reads the secrets and the licence that the operator prepared, from their files and variables.

use std::path::{Path, PathBuf};

use krakend_domain::{Digest, FleetName};
use krakend_proto::join::{JoinSecret, MIN_SECRET_CHARS, ShortSecretError};
use krakend_settings::{SecretError, read_secret, split_secrets, strip_whitespace};
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use crate::settings::{FleetSecretFile, ManagerConfig};

/// Looks up an environment variable. An empty variable counts as unset.
pub type EnvLookup<'e> = &'e dyn Fn(&str) -> Option<String>;

/// An input cannot be used. No message contains any part of a secret.
#[derive(Debug, thiserror::Error)]
pub enum ProvisionInputError {
    #[error("{key} {source}")]
    File {
        key: &'static str,
        source: SecretError,
    },
    #[error("{key} {}: {reason}", path.display())]
    Path {
        key: &'static str,
        path: PathBuf,
        reason: String,
    },
    #[error("the secret in {origin} cannot be used: {source}")]
    Short {
        origin: String,
        source: ShortSecretError,
    },
    #[error("the fleets {first} and {second} have the same secret in {key}: give each its own")]
    Shared {
        key: &'static str,
        first: FleetName,
        second: FleetName,
    },
}

/// The tokens, join secrets and licence that the operator supplied. Does not implement `Debug`, because it holds secrets.
#[derive(Default)]
pub struct ProvisionInputs {
    pub admin_token: Option<Digest>,
    pub metrics_token: Option<Digest>,
    pub license: Option<String>,
    pub join_secrets: Vec<(FleetName, JoinSecret)>,
    pub fleet_tokens: Vec<(FleetName, Digest)>,
    /// The errors of unreadable inputs. Such inputs are left out, so that a removed secret no longer grants access.
    pub errors: Vec<ProvisionInputError>,
}

/// One setting with secrets for several fleets.
struct FleetSecretSetting<'s> {
    key: &'static str,
    variable: &'static str,
    files: &'s [FleetSecretFile],
}

type FleetSecrets = Vec<(FleetName, Zeroizing<String>)>;

impl ProvisionInputs {
    pub fn from_process(settings: &ManagerConfig) -> Self {
        Self::read(settings, &|name| {
            std::env::var(name).ok().filter(|it| !it.trim().is_empty())
        })
    }

    pub(super) fn read(settings: &ManagerConfig, environment: EnvLookup<'_>) -> Self {
        let mut errors = Vec::new();
        let join_secrets = FleetSecretSetting {
            key: "join_secret_file",
            variable: "KRAKEND_CM_JOIN_SECRET",
            files: &settings.join_secret_files,
        };
        let fleet_tokens = FleetSecretSetting {
            key: "fleet_token_file",
            variable: "KRAKEND_CM_FLEET_TOKEN",
            files: &settings.fleet_token_files,
        };
        let join_secrets = join_secrets.read(environment, &mut errors).into_iter();
        let fleet_tokens = fleet_tokens.read(environment, &mut errors).into_iter();
        Self {
            join_secrets: join_secrets
                .filter_map(|it| Some((it.0, JoinSecret::new(&it.1).ok()?)))
                .collect(),
            fleet_tokens: fleet_tokens.map(|it| (it.0, sha256(&it.1))).collect(),
            admin_token: admin_token(settings, environment)
                .map_err(|it| errors.push(it))
                .ok()
                .flatten(),
            metrics_token: metrics_token(settings)
                .map_err(|error| errors.push(error))
                .ok()
                .flatten(),
            license: license(settings, environment)
                .map_err(|it| errors.push(it))
                .ok()
                .flatten(),
            errors,
        }
    }
}

impl FleetSecretSetting<'_> {
    fn read(
        &self,
        environment: EnvLookup<'_>,
        errors: &mut Vec<ProvisionInputError>,
    ) -> FleetSecrets {
        let mut secrets = FleetSecrets::new();
        let value = Zeroizing::new(environment(self.variable).unwrap_or_default());
        for item in split_secrets(&value) {
            let (fleet, secret) = split_fleet(&item);
            errors.extend(self.add(&mut secrets, fleet, secret, self.variable).err());
        }
        for entry in self.files {
            for file in self.files_of(entry) {
                errors.extend(
                    file.and_then(|(fleet, path)| self.add_file(&mut secrets, &fleet, &path))
                        .err(),
                );
            }
        }
        secrets
    }

    /// Lists an entry's files with their fleets. Dotfiles are skipped, because Kubernetes uses them for the internals of a
    /// mounted Secret.
    fn files_of(
        &self,
        entry: &FleetSecretFile,
    ) -> Vec<Result<(FleetName, PathBuf), ProvisionInputError>> {
        if entry.fleet.is_some() || !entry.path.is_dir() {
            let fleet = entry.fleet.clone().unwrap_or_else(FleetName::default_fleet);
            return vec![Ok((fleet, entry.path.clone()))];
        }
        let error = |path: &Path, reason: String| ProvisionInputError::Path {
            key: self.key,
            path: path.to_owned(),
            reason,
        };
        let listing = match std::fs::read_dir(&entry.path) {
            Ok(listing) => listing,
            Err(reason) => return vec![Err(error(&entry.path, reason.to_string()))],
        };
        let mut names: Vec<_> = listing
            .flatten()
            .map(|it| it.file_name().to_string_lossy().into_owned())
            .collect();
        names.retain(|name| !name.starts_with('.'));
        names.sort();
        let files = names.iter().map(|name| {
            let path = entry.path.join(name);
            match name.parse() {
                Ok(fleet) => Ok((fleet, path)),
                Err(reason) => Err(error(
                    &path,
                    format!("the file must be named after its fleet: {reason}"),
                )),
            }
        });
        files.collect()
    }

    fn add_file(
        &self,
        secrets: &mut FleetSecrets,
        fleet: &FleetName,
        path: &Path,
    ) -> Result<(), ProvisionInputError> {
        let file = read_secret(path).map_err(|source| ProvisionInputError::File {
            key: self.key,
            source,
        })?;
        let origin = format!("{} {}", self.key, path.display());
        let added = split_secrets(&file.text).into_iter();
        let added: Vec<_> = added
            .map(|secret| self.add(secrets, fleet.clone(), &secret, &origin))
            .collect();
        added.into_iter().collect()
    }

    fn add(
        &self,
        secrets: &mut FleetSecrets,
        fleet: FleetName,
        secret: &str,
        origin: &str,
    ) -> Result<(), ProvisionInputError> {
        require_length(secret, origin)?;
        match secrets.iter().find(|it| it.1.as_str() == secret) {
            None => secrets.push((fleet, Zeroizing::new(secret.to_owned()))),
            Some((first, _)) if *first == fleet => {}
            Some((first, _)) => {
                return Err(ProvisionInputError::Shared {
                    key: self.key,
                    first: first.clone(),
                    second: fleet,
                });
            }
        }
        Ok(())
    }
}

/// Parses `[FLEET=]SECRET`. Base64 may end in `=`, so the text before `=` is a fleet only if more than padding follows.
fn split_fleet(item: &str) -> (FleetName, &str) {
    let named = item
        .split_once('=')
        .filter(|(_, secret)| !secret.trim_matches('=').is_empty());
    let named = named.and_then(|(fleet, secret)| Some((fleet.parse().ok()?, secret)));
    named.unwrap_or_else(|| (FleetName::default_fleet(), item))
}

fn admin_token(
    settings: &ManagerConfig,
    environment: EnvLookup<'_>,
) -> Result<Option<Digest>, ProvisionInputError> {
    const VARIABLE: &str = "KRAKEND_CM_ADMIN_TOKEN";
    match (environment(VARIABLE), &settings.admin_token_file) {
        (Some(value), _) => token_digest(&Zeroizing::new(value), VARIABLE).map(Some),
        (None, Some(path)) => read_token_digest("admin_token_file", path).map(Some),
        (None, None) => Ok(None),
    }
}

fn metrics_token(settings: &ManagerConfig) -> Result<Option<Digest>, ProvisionInputError> {
    let path = settings.metrics_token_file.as_deref();
    path.map(|path| read_token_digest("metrics_token_file", path))
        .transpose()
}

fn read_token_digest(key: &'static str, path: &Path) -> Result<Digest, ProvisionInputError> {
    let file = read_secret(path).map_err(|source| ProvisionInputError::File { key, source })?;
    token_digest(&file.text, &format!("{key} {}", path.display()))
}

fn token_digest(text: &str, origin: &str) -> Result<Digest, ProvisionInputError> {
    let token = strip_whitespace(text);
    require_length(&token, origin)?;
    Ok(sha256(&token))
}

fn license(
    settings: &ManagerConfig,
    environment: EnvLookup<'_>,
) -> Result<Option<String>, ProvisionInputError> {
    let text = match (environment("KRAKEND_CM_LICENSE"), &settings.license_file) {
        (Some(value), _) => value,
        (None, Some(path)) => {
            krakend_settings::read_text(path).map_err(|error| ProvisionInputError::Path {
                key: "license_file",
                path: path.clone(),
                reason: error.to_string(),
            })?
        }
        (None, None) => return Ok(None),
    };
    Ok(Some(strip_whitespace(&text).to_string()).filter(|it| !it.is_empty()))
}

fn require_length(secret: &str, origin: &str) -> Result<(), ProvisionInputError> {
    match secret.chars().count() {
        length @ ..MIN_SECRET_CHARS => Err(ProvisionInputError::Short {
            origin: origin.to_owned(),
            source: ShortSecretError(length),
        }),
        _ => Ok(()),
    }
}

fn sha256(token: &str) -> Digest {
    Digest(Sha256::digest(token.as_bytes()).into())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::settings::PartialSettings;

    fn read(join_secret_file: String, variables: &[(&str, String)]) -> ProvisionInputs {
        let flags = PartialSettings {
            join_secret_file: Some(vec![join_secret_file]),
            ..PartialSettings::default()
        };
        let settings = ManagerConfig::load(flags, [], None).expect("settings");
        ProvisionInputs::read(&settings, &|name| {
            Some(variables.iter().find(|it| it.0 == name)?.1.clone())
        })
    }

    fn fleets(inputs: &ProvisionInputs) -> Vec<&str> {
        inputs.join_secrets.iter().map(|it| it.0.as_str()).collect()
    }

    #[test]
    fn secrets_come_from_variables_files_and_a_mounted_directory() {
        let dir = tempfile::tempdir().expect("a directory");
        let secret = |letter: &str| letter.repeat(40);
        for (name, text) in [
            (
                "edge",
                format!(
                    "\u{feff}# new, then old\r\n{}\r\n{}\r\n",
                    secret("a"),
                    secret("b")
                ),
            ),
            ("..data", String::new()),
        ] {
            let path = dir.path().join(name);
            std::fs::write(&path, text).expect("written");
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).expect("set");
        }
        let variable = [(
            "KRAKEND_CM_JOIN_SECRET",
            format!("{}==,shop={}", secret("c"), secret("d")),
        )];
        let inputs = read(dir.path().display().to_string(), &variable);
        assert!(inputs.errors.is_empty(), "{:?}", inputs.errors);
        assert_eq!(fleets(&inputs), ["default", "shop", "edge", "edge"]);

        let file = dir.path().join("edge");
        let shared = read(format!("one={0},two={0}", file.display()), &[]);
        assert_eq!(fleets(&shared), ["one", "one"]);
        assert!(matches!(
            shared.errors[..],
            [ProvisionInputError::Shared { .. }]
        ));
    }

    #[test]
    fn a_short_secret_and_a_missing_file_are_named_without_a_part_of_the_secret() {
        let short = |name| (name, "hunter2".to_owned());
        let inputs = read(
            "/nonexistent/secret".into(),
            &[
                short("KRAKEND_CM_JOIN_SECRET"),
                short("KRAKEND_CM_ADMIN_TOKEN"),
            ],
        );
        assert!(inputs.join_secrets.is_empty() && inputs.admin_token.is_none());
        let errors: Vec<_> = inputs.errors.iter().map(ToString::to_string).collect();
        assert_eq!(errors.len(), 3);
        for (error, names) in errors.iter().zip([
            "KRAKEND_CM_JOIN_SECRET",
            "/nonexistent/secret",
            "KRAKEND_CM_ADMIN_TOKEN",
        ]) {
            assert!(
                error.contains(names) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }
}
