//! Stores the tokens that `login` has got, in a file that only the user can read.

use std::{io::Write as _, path::PathBuf};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

/// Older logins are dropped. Their tokens expire within a day anyway.
const MAX_LOGINS: usize = 50;

/// The token for one group of managers.
#[derive(Clone, Serialize, Deserialize)]
pub struct Login {
    pub servers: Vec<String>,
    pub token: String,
    pub ca_file: Option<PathBuf>,
}

/// The user's logins, newest first.
#[derive(Default)]
pub struct Logins(Vec<Login>);

impl Login {
    fn is_for(&self, servers: &[String]) -> bool {
        let is_own = |server: &String| {
            let mut own = self.servers.iter();
            own.any(|own| own.trim_end_matches('/') == server.trim_end_matches('/'))
        };
        servers.iter().any(is_own)
    }
}

fn path() -> Option<PathBuf> {
    Some(super::profile::config_dir()?.join("logins.json"))
}

impl Logins {
    /// A missing or damaged file counts as empty, because `login` restores it.
    pub fn load() -> Self {
        let text = path().and_then(|path| std::fs::read(path).ok());
        Self(serde_json::from_slice(&text.unwrap_or_default()).unwrap_or_default())
    }

    /// The login for these servers, or the newest if none is named.
    pub fn find(&self, servers: Option<&[String]>) -> Option<&Login> {
        let mut logins = self.0.iter();
        logins.find(|login| servers.is_none_or(|servers| login.is_for(servers)))
    }

    pub fn add(&mut self, login: Login) {
        self.remove(&login.servers);
        self.0.insert(0, login);
        self.0.truncate(MAX_LOGINS);
    }

    pub fn remove(&mut self, servers: &[String]) {
        self.0.retain(|login| !login.is_for(servers));
    }

    pub fn save(&self) -> anyhow::Result<()> {
        let path = path().context("there is no home directory to store the login in: set HOME")?;
        let write = || {
            let dir = path.parent().unwrap_or(&path);
            std::fs::create_dir_all(dir)?;
            // A temporary file is readable only by its owner.
            let mut file = tempfile::NamedTempFile::new_in(dir)?;
            file.write_all(&serde_json::to_vec_pretty(&self.0)?)?;
            file.persist(&path)?;
            anyhow::Ok(())
        };
        write().with_context(|| format!("writing {}", path.display()))
    }
}
