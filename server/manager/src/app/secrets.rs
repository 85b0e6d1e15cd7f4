//! Loads or generates the group secrets at startup.

use anyhow::Context;
use krakend_domain::CertificateLifetime;

use crate::{
    exit::StartupSettingsError,
    settings::ManagerConfig,
    trust::{CredentialStore, GroupSecret},
};

pub fn open_trust(settings: &ManagerConfig) -> anyhow::Result<CredentialStore> {
    let lifetime = CertificateLifetime {
        lifetime_ms: settings.certificate_life_ms,
    };
    if let Some(secrets) = secrets_from_env()? {
        return CredentialStore::new(secrets, None, lifetime);
    }
    std::fs::create_dir_all(&settings.data_dir).with_context(|| {
        let dir = settings.data_dir.display();
        format!("cannot create the data directory {dir}: check its permissions, or set another `data_dir`")
    })?;
    let path = &settings.secret_file;
    let secrets = if should_generate_secret(settings) {
        tracing::info!("created a group secret in {}", path.display());
        vec![GroupSecret::create(path)?]
    } else {
        read_secrets(settings)?
    };
    CredentialStore::new(secrets, Some(path.clone()), lifetime)
}

fn secrets_from_env() -> anyhow::Result<Option<Vec<GroupSecret>>> {
    const NAME: &str = "KRAKEND_CM_SECRET";
    let text = std::env::var(NAME).map(zeroize::Zeroizing::new);
    let Some(text) = text.ok().filter(|it| !it.trim().is_empty()) else {
        return Ok(None);
    };
    let secrets = GroupSecret::parse_all(&text, &format!("the environment variable {NAME}"));
    let secrets = secrets.map_err(|error| StartupSettingsError(error.to_string()))?;
    Ok(Some(secrets))
}

/// Whether startup generates the group secret, which only a new single-manager group does.
fn should_generate_secret(settings: &ManagerConfig) -> bool {
    let is_alone = settings.bootstrap_expect == 1 && settings.peers.is_empty();
    is_alone && !settings.secret_file.exists() && !belongs_to_group(&settings.data_dir)
}

fn read_secrets(settings: &ManagerConfig) -> anyhow::Result<Vec<GroupSecret>> {
    let path = &settings.secret_file;
    if !krakend_settings::exists(path) && belongs_to_group(&settings.data_dir) {
        // A new secret would derive a different CA, which no node trusts.
        let (path, dir) = (path.display(), settings.data_dir.display());
        let text = format!(
            "the group secret {path} is missing, but {dir} belongs to a group: copy the group's secret there, mode 0600"
        );
        return Err(StartupSettingsError(text).into());
    }
    GroupSecret::read_all(path).map_err(|error| StartupSettingsError(error.to_string()).into())
}

/// The secrets that a start would use. `None` if their file does not exist yet.
pub fn existing_secrets(settings: &ManagerConfig) -> anyhow::Result<Option<Vec<GroupSecret>>> {
    match secrets_from_env()? {
        None if krakend_settings::exists(&settings.secret_file) => read_secrets(settings).map(Some),
        secrets => Ok(secrets),
    }
}

/// Checks that startup would find its secrets, without generating any.
pub fn check_secrets(settings: &ManagerConfig) -> anyhow::Result<()> {
    if secrets_from_env()?.is_none() && !should_generate_secret(settings) {
        read_secrets(settings)?;
    }
    Ok(())
}

fn belongs_to_group(data_dir: &std::path::Path) -> bool {
    let identity = krakend_storage::ManagerIdentity::load(data_dir)
        .ok()
        .flatten();
    identity.is_some_and(|it| it.group_id.is_some())
        || krakend_storage::is_replacement_pending(data_dir)
}
