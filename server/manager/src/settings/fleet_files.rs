//! Settings of the form `[FLEET=]FILE`.

use std::path::PathBuf;

use krakend_domain::FleetName;
use krakend_settings::SettingsDiagnostics;

use super::invalid_value;

/// A file with secrets of one fleet, or a directory with a file for each fleet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FleetSecretFile {
    /// If `path` is a file, `None` means the default fleet.
    pub fleet: Option<FleetName>,
    pub path: PathBuf,
}

pub(super) fn resolve(
    key: &'static str,
    configured: Option<&[String]>,
    diagnostics: &mut SettingsDiagnostics,
) -> Vec<FleetSecretFile> {
    let entries = configured
        .unwrap_or_default()
        .iter()
        .flat_map(|it| it.split(','));
    let entries = entries.map(str::trim).filter(|it| !it.is_empty());
    let read = |entry: &str| {
        let Some((fleet, path)) = entry.split_once('=').filter(|it| !it.0.contains('/')) else {
            return Some(FleetSecretFile {
                fleet: None,
                path: entry.into(),
            });
        };
        match fleet.trim().parse::<FleetName>() {
            Ok(fleet) => Some(FleetSecretFile {
                fleet: Some(fleet),
                path: path.trim().into(),
            }),
            Err(error) => {
                diagnostics
                    .errors
                    .push(invalid_value(key, entry, error.to_string()));
                None
            }
        }
    };
    entries.filter_map(read).collect()
}
