//! Settings of the form `[FLEET=]FILE`.

use std::path::PathBuf;

use krakend_domain::FleetName;
use krakend_settings::SettingsDiagnostics;

use super::wrong;

/// A file with secrets of one fleet, or a directory with a file for each fleet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FleetFile {
    /// Of a file, `None` means the default fleet.
    pub fleet: Option<FleetName>,
    pub path: PathBuf,
}

pub(super) fn resolve(
    key: &'static str,
    given: Option<&[String]>,
    found: &mut SettingsDiagnostics,
) -> Vec<FleetFile> {
    let entries = given
        .unwrap_or_default()
        .iter()
        .flat_map(|it| it.split(','));
    let entries = entries.map(str::trim).filter(|it| !it.is_empty());
    let read = |entry: &str| {
        let Some((fleet, path)) = entry.split_once('=').filter(|it| !it.0.contains('/')) else {
            return Some(FleetFile {
                fleet: None,
                path: entry.into(),
            });
        };
        match fleet.trim().parse::<FleetName>() {
            Ok(fleet) => Some(FleetFile {
                fleet: Some(fleet),
                path: path.trim().into(),
            }),
            Err(error) => {
                found.errors.push(wrong(key, entry, error.to_string()));
                None
            }
        }
    };
    entries.filter_map(read).collect()
}
