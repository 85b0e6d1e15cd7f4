//! `--check-settings`: what a start would stumble over, without one.

use std::path::Path;

use super::secrets;
use crate::{
    join,
    licensing::Verifier,
    provision::Inputs,
    settings::{Https, Settings},
};

/// What is wrong with the files that settings name. Nothing is written or asked.
pub fn check_files(settings: &Settings) -> Vec<String> {
    let joins = !settings.join.is_empty() && !settings.secret_file.exists();
    let secret = match joins {
        true => join::token(&settings.join_token_file).map(drop),
        false => secrets::check_secrets(settings),
    };
    let mut wrong: Vec<String> = secret.err().iter().map(ToString::to_string).collect();
    if let Err(error) = Verifier::open(settings.license_key_file.clone()) {
        wrong.push(format!("license_key_file: {error}"));
    }
    wrong.extend(
        Inputs::from_process(settings)
            .errors
            .iter()
            .map(ToString::to_string),
    );
    let mut must_be_there = |key: &str, path: &Path| {
        if let Err(error) = std::fs::metadata(path) {
            wrong.push(format!("{key} {}: {error}", path.display()));
        }
    };
    if let Https::Files { certificate, key } = &settings.https {
        must_be_there("https_certificate_file", certificate);
        must_be_there("https_key_file", key);
    }
    if let Some(backups) = &settings.backups {
        must_be_there("backup_dir", &backups.dir);
    }
    let influx = settings.influx.as_ref();
    if let Some(file) = influx.and_then(|it| it.ca_file.as_ref()) {
        must_be_there("influx_ca_file", file);
    }
    if let Some(file) = influx.and_then(|it| it.token_file.as_ref())
        && let Err(error) = krakend_settings::read_token(file)
    {
        wrong.push(format!("influx_token_file: {error}"));
    }
    wrong
}
