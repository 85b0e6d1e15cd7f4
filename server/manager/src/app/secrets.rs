//! Where a starting manager gets the group's secrets from.

use anyhow::Context;
use krakend_domain::CertificateLifetime;

use crate::{
    exit::WrongSettings,
    settings::Settings,
    trust::{GroupSecret, Trust},
};

pub fn open_trust(settings: &Settings) -> anyhow::Result<Trust> {
    let life = CertificateLifetime {
        lifetime_ms: settings.certificate_life_ms,
    };
    if let Some(secrets) = secrets_of_environment()? {
        return Trust::new(secrets, None, life);
    }
    std::fs::create_dir_all(&settings.data_dir).with_context(|| {
        let dir = settings.data_dir.display();
        format!("cannot create the data directory {dir}: check its permissions, or set another `data_dir`")
    })?;
    let path = &settings.secret_file;
    let secrets = match begins_alone(settings) {
        true => {
            tracing::info!("created a group secret in {}", path.display());
            vec![GroupSecret::create(path)?]
        }
        false => read_secrets(settings)?,
    };
    Trust::new(secrets, Some(path.clone()), life)
}

fn secrets_of_environment() -> anyhow::Result<Option<Vec<GroupSecret>>> {
    const NAME: &str = "KRAKEND_CM_SECRET";
    let text = std::env::var(NAME).map(zeroize::Zeroizing::new);
    let Some(text) = text.ok().filter(|it| !it.trim().is_empty()) else {
        return Ok(None);
    };
    let secrets = GroupSecret::parse_all(&text, &format!("the environment variable {NAME}"));
    let secrets = secrets.map_err(|error| WrongSettings(error.to_string()))?;
    Ok(Some(secrets))
}

/// Whether a start makes the group's secret.
fn begins_alone(settings: &Settings) -> bool {
    let is_alone = settings.bootstrap_expect == 1 && settings.peers.is_empty();
    is_alone && !settings.secret_file.exists() && !belongs_to_group(&settings.data_dir)
}

fn read_secrets(settings: &Settings) -> anyhow::Result<Vec<GroupSecret>> {
    let path = &settings.secret_file;
    if !krakend_settings::exists(path) && belongs_to_group(&settings.data_dir) {
        // A new one would be another certificate authority, which no node trusts.
        let (path, dir) = (path.display(), settings.data_dir.display());
        let text = format!(
            "the group secret {path} is missing, but {dir} belongs to a group: copy the group's secret there, mode 0600"
        );
        return Err(WrongSettings(text).into());
    }
    GroupSecret::read_all(path).map_err(|error| WrongSettings(error.to_string()).into())
}

/// Whether a start would find its secrets. Makes none.
pub fn check_secrets(settings: &Settings) -> anyhow::Result<()> {
    if secrets_of_environment()?.is_none() && !begins_alone(settings) {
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
