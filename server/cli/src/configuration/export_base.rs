//! Remembers which version each exported file is based on, so that publishing an edit of it drops
//! no later change.
//!
//! The record is in the user's directory. In the file, it would travel into Git and become stale.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use krakend_api as api;
use krakend_log::print_stderr;
use serde::{Deserialize, Serialize};

use crate::{api_path::fleet_path, client::ApiClient, profile::config_dir, teams::team_path};

/// Older records are dropped.
const MAX_EXPORTS: usize = 200;
/// A file's own publications may fail, so the bases before them are retained too.
const MAX_BASES: usize = 20;
const FILE_NAME: &str = "exports.json";

/// A state of the fleet that an exported file has seen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExportBase {
    Version {
        number: u64,
        digest: String,
    },
    /// The `base` of a team's endpoints.
    Endpoints(String),
}

/// A file or a directory, and the owner's part that it is a copy of.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ExportedFile {
    path: PathBuf,
    group_id: String,
    fleet: String,
    team: Option<String>,
    /// Newest first.
    bases: Vec<ExportBase>,
}

impl ExportedFile {
    /// `None` stands for standard output. Returns `None` for a pipe or a terminal.
    pub async fn new(
        client: &ApiClient,
        path: Option<&Path>,
        fleet: &str,
        team: Option<&str>,
    ) -> anyhow::Result<Option<Self>> {
        let Some(mut file) = Self::without_group(path, fleet, team) else {
            return Ok(None);
        };
        file.group_id = group_id(client).await?;
        Ok(Some(file))
    }

    fn without_group(path: Option<&Path>, fleet: &str, team: Option<&str>) -> Option<Self> {
        let path = path.filter(|path| !krakend_settings::is_stdio(path));
        let path = path
            .unwrap_or(Path::new("/dev/stdout"))
            .canonicalize()
            .ok()?;
        if path.starts_with("/dev") || !(path.is_file() || path.is_dir()) {
            return None;
        }
        Some(Self {
            path,
            group_id: String::new(),
            fleet: fleet.into(),
            team: team.map(Into::into),
            bases: Vec::new(),
        })
    }

    /// The record of a file that is about to be published, if it or its directory was exported.
    pub async fn find(
        client: &ApiClient,
        path: &Path,
        fleet: &str,
        team: Option<&str>,
    ) -> anyhow::Result<Option<Self>> {
        if krakend_settings::is_stdio(path) {
            return Ok(None);
        }
        let Some(mut published) = Self::without_group(Some(path), fleet, team) else {
            return Ok(None);
        };
        let mut exports = load();
        exports.retain(|export| export.is_same_part(&published));
        if exports.is_empty() {
            return Ok(None);
        }
        published.group_id = group_id(client).await?;
        Ok(exports.into_iter().find(|export| export.covers(&published)))
    }

    fn covers(&self, published: &Self) -> bool {
        self.is_same_part(published) && self.group_id == published.group_id
    }

    /// A file may be exported into the directory that is published, and the reverse.
    fn is_same_part(&self, published: &Self) -> bool {
        let holds_main_file = |dir: &Path, file: &Path| {
            let mut main_files = super::source::MAIN_FILE_NAMES.iter();
            main_files.any(|name| dir.join(name) == file)
        };
        let is_same_path = self.path == published.path
            || holds_main_file(&self.path, &published.path)
            || holds_main_file(&published.path, &self.path);
        is_same_path && self.fleet == published.fleet && self.team == published.team
    }

    /// Records that the file has what `base` has. Returns whether that was stored.
    pub fn remember(mut self, base: ExportBase) -> bool {
        self.bases.retain(|known| *known != base);
        self.bases.insert(0, base);
        self.bases.truncate(MAX_BASES);
        let mut exports = load();
        exports.retain(|export| !export.covers(&self));
        exports.insert(0, self);
        exports.truncate(MAX_EXPORTS);
        let saved = save(&exports);
        if let Err(error) = &saved {
            print_stderr!("warning: the file's base is not remembered: {error:#}");
        }
        saved.is_ok()
    }

    /// The value for `--base`. `None` if the fleet has none of the file's versions, as after it was
    /// created again.
    pub async fn base_argument(&self, client: &ApiClient) -> anyhow::Result<Option<String>> {
        if let Some(team) = &self.team {
            let current = team_base(client, &self.fleet, team).await?;
            return Ok(self.endpoints_base(&current));
        }
        for base in &self.bases {
            let ExportBase::Version { number, digest } = base else {
                continue;
            };
            let query = format!("/versions?limit=1&cursor={}", number.saturating_add(1));
            let list: api::VersionList = client.get(&fleet_path(&self.fleet, &query)).await?;
            let mut versions = list.versions.iter();
            let version = versions.find(|version| version.digest == *digest);
            let Some(version) = version.filter(|version| !super::export::has_failed(version))
            else {
                continue;
            };
            ensure!(
                !version.pruned,
                "{} is based on v{number}, which is too old to be compared with later changes: export the fleet's version again, or name the one that you have merged with --base",
                self.path.display()
            );
            return Ok(Some(number.to_string()));
        }
        Ok(None)
    }

    /// If the file has not seen the current endpoints, the manager refuses its newest base.
    fn endpoints_base(&self, current: &str) -> Option<String> {
        let bases = self.bases.iter().filter_map(|base| match base {
            ExportBase::Endpoints(base) => Some(base),
            ExportBase::Version { .. } => None,
        });
        let seen = bases.clone().find(|base| *base == current);
        seen.or(bases.into_iter().next()).cloned()
    }
}

/// A group has many addresses, so none of them identifies it.
async fn group_id(client: &ApiClient) -> anyhow::Result<String> {
    let status: api::GroupStatus = client.get("/v1/status?consistency=stale").await?;
    Ok(status.group_id)
}

pub async fn team_base(client: &ApiClient, fleet: &str, team: &str) -> anyhow::Result<String> {
    let endpoints: api::TeamEndpoints = client.get(&team_path(fleet, team, "/endpoints")).await?;
    Ok(endpoints.base)
}

/// A missing or damaged file counts as empty.
fn load() -> Vec<ExportedFile> {
    let text = config_dir().and_then(|dir| std::fs::read(dir.join(FILE_NAME)).ok());
    serde_json::from_slice(&text.unwrap_or_default()).unwrap_or_default()
}

fn save(exports: &[ExportedFile]) -> anyhow::Result<()> {
    let dir = config_dir().context("there is no home directory")?;
    let write = || {
        std::fs::create_dir_all(&dir)?;
        let mut file = tempfile::NamedTempFile::new_in(&dir)?;
        file.write_all(&serde_json::to_vec_pretty(exports)?)?;
        file.persist(dir.join(FILE_NAME))?;
        anyhow::Ok(())
    };
    write().with_context(|| format!("writing into {}", dir.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn export(path: &str, group_id: &str, fleet: &str) -> ExportedFile {
        ExportedFile {
            path: path.into(),
            group_id: group_id.into(),
            fleet: fleet.into(),
            team: None,
            bases: Vec::new(),
        }
    }

    #[test]
    fn a_base_holds_only_for_its_own_file_fleet_and_group() {
        let exported = export("/git/krakend.json", "a", "shop");
        for (published, is_covered) in [
            (export("/git/krakend.json", "a", "shop"), true),
            (export("/git", "a", "shop"), true),
            (export("/git/other.json", "a", "shop"), false),
            (export("/git/krakend.json", "b", "shop"), false),
            (export("/git/krakend.json", "a", "staging"), false),
        ] {
            assert_eq!(exported.covers(&published), is_covered, "{published:?}");
        }
    }

    #[test]
    fn a_team_s_file_stays_current_when_its_own_publication_has_failed() {
        let mut exported = export("/git/krakend.json", "a", "shop");
        exported.bases = ["published", "exported"]
            .map(|base| ExportBase::Endpoints(base.into()))
            .into();
        for (current, base) in [("exported", "exported"), ("foreign", "published")] {
            assert_eq!(exported.endpoints_base(current).as_deref(), Some(base));
        }
    }
}
