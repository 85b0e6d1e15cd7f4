//! `--check-settings`: finds the errors that would make startup fail, without starting the manager.

use std::path::Path;

use super::secrets;
use crate::{
    join,
    licensing::LicenseVerifier,
    provision::ProvisionInputs,
    settings::{HttpsSettings, ManagerConfig},
};

/// Returns the errors in the files that the settings refer to. Writes nothing and sends no requests.
pub fn check_files(settings: &ManagerConfig) -> Vec<String> {
    let will_join = !settings.join.is_empty() && !settings.secret_file.exists();
    let secret = if will_join {
        join::join_token(&settings.join_token_file).map(drop)
    } else {
        secrets::check_secrets(settings)
    };
    let mut errors: Vec<String> = secret.err().iter().map(ToString::to_string).collect();
    if let Err(error) = LicenseVerifier::open(settings.license_key_file.clone()) {
        errors.push(format!("license_key_file: {error}"));
    }
    errors.extend(
        ProvisionInputs::from_process(settings)
            .errors
            .iter()
            .map(ToString::to_string),
    );
    let mut require_exists = |key: &str, path: &Path| {
        if let Err(error) = std::fs::metadata(path) {
            errors.push(format!("{key} {}: {error}", path.display()));
        }
    };
    if let HttpsSettings::Files { certificate, key } = &settings.https {
        require_exists("https_certificate_file", certificate);
        require_exists("https_key_file", key);
    }
    if !settings.backups.is_beside_data {
        require_exists("backup_dir", &settings.backups.dir);
    }
    let influx = settings.influx.as_ref();
    if let Some(file) = influx.and_then(|it| it.ca_file.as_ref()) {
        require_exists("influx_ca_file", file);
    }
    if let Some(file) = influx.and_then(|it| it.token_file.as_ref())
        && let Err(error) = krakend_settings::read_token(file)
    {
        errors.push(format!("influx_token_file: {error}"));
    }
    errors
}
