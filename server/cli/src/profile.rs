//! Resolves the managers, the token and the default fleet that a command uses. Flags (including `--profile`) take precedence, then the environment,
//! then the `current` profile in `~/.config/krakend-cm/config.yml`.

mod command;
mod edit;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use anyhow::{Context, bail};
use krakend_settings::{parse_list, read_text, texts};
use serde::{Deserialize, Serialize};

use super::{credentials::IdTokenSource, hint::hint, logins::Logins, options::ClientOptions};
pub use command::ProfilesCommand;

const DEFAULT_SERVER: &str = "http://127.0.0.1:9897";

/// The contents of the profiles file, `config.yml`.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
struct ProfilesFile {
    /// The profile that is used when none is named.
    #[serde(skip_serializing_if = "Option::is_none")]
    current: Option<String>,
    profiles: BTreeMap<String, ConnectionProfile>,
}

/// The addresses and credentials for one group of managers.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
struct ConnectionProfile {
    #[serde(deserialize_with = "texts", skip_serializing_if = "Option::is_none")]
    servers: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    token_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ca_file: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fleet: Option<String>,
}

impl ProfilesFile {
    fn path(options: &ClientOptions) -> Option<PathBuf> {
        let default = || Some(config_dir()?.join("config.yml"));
        options.config.clone().or_else(default)
    }

    /// A missing file is an error only if `options` name it.
    fn load(path: &Path, options: &ClientOptions) -> anyhow::Result<Self> {
        match read_text(path) {
            Ok(text) => Self::parse(&text, path),
            Err(error)
                if options.config.is_none() && error.kind() == std::io::ErrorKind::NotFound =>
            {
                Ok(Self::default())
            }
            Err(error) => Err(error).with_context(|| format!("reading {}", path.display())),
        }
    }

    fn parse(text: &str, path: &Path) -> anyhow::Result<Self> {
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        // Only the untyped form notices a profile that occurs twice.
        let untyped = serde_yaml_ng::from_str::<serde_yaml_ng::Value>(text);
        untyped.and_then(|_| serde_yaml_ng::from_str(text)).with_context(|| {
            format!(
                "{} is invalid; expected `profiles:`, under it a name, and under that `servers: [URL]`, `token_file: FILE`, `ca_file: FILE`, `fleet: NAME`",
                path.display()
            )
        })
    }
}

/// The effective connection settings of one invocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionSettings {
    pub servers: Vec<String>,
    pub token: Option<TokenSource>,
    pub ca_file: Option<PathBuf>,
    pub allows_http: bool,
    /// The fleet of commands without `--fleet`.
    pub fleet: Option<String>,
}

/// The API token, or where it comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenSource {
    Text(String),
    File(PathBuf),
    Identity(IdTokenSource),
    /// The token that `login` has stored.
    Login(String),
}

impl ConnectionSettings {
    /// Resolves the settings from `options` and the profiles file. A missing file is an error only if it was named explicitly.
    pub fn load(options: &ClientOptions) -> anyhow::Result<Self> {
        let mut settings = Self::load_named(options)?;
        if settings.token.is_none() {
            settings.token = options.identity.clone().map(TokenSource::Identity);
        }
        if settings.token.is_none() {
            settings.use_login(&Logins::load());
        }
        if settings.servers.is_empty() {
            settings.servers.push(DEFAULT_SERVER.into());
        }
        Ok(settings)
    }

    /// Takes the token of the login for these servers, or everything from the newest login if none is named.
    fn use_login(&mut self, logins: &Logins) {
        let named = Some(self.servers.as_slice()).filter(|servers| !servers.is_empty());
        let Some(login) = logins.find(named) else {
            return;
        };
        if self.servers.is_empty() {
            self.servers.clone_from(&login.servers);
        }
        self.ca_file = self.ca_file.take().or_else(|| login.ca_file.clone());
        self.token = Some(TokenSource::Login(login.token.clone()));
    }

    /// The settings that flags, variables and the profile name.
    pub fn load_named(options: &ClientOptions) -> anyhow::Result<Self> {
        let Some(path) = ProfilesFile::path(options) else {
            return Self::resolve(options, ProfilesFile::default(), None);
        };
        Self::resolve(options, ProfilesFile::load(&path, options)?, Some(&path))
    }

    fn resolve(
        options: &ClientOptions,
        mut file: ProfilesFile,
        path: Option<&Path>,
    ) -> anyhow::Result<Self> {
        let name = options.profile.clone().or(file.current.take());
        let profile = match name {
            None => ConnectionProfile::default(),
            Some(name) => match file.profiles.remove(&name) {
                Some(profile) => profile,
                None => {
                    let known = file.profiles.keys().map(String::as_str);
                    let hint = hint(&name, known.collect::<Vec<_>>());
                    let path = path.map_or_else(String::new, |path| path.display().to_string());
                    bail!("there is no profile {name:?} in {path}{hint}");
                }
            },
        };
        let resolve_path = |file: PathBuf| match path.and_then(Path::parent) {
            Some(dir) => dir.join(expand_tilde(file)),
            None => file,
        };
        let flags = options.flags;
        let non_empty = |servers: &[String]| Some(parse_list(servers)).filter(|it| !it.is_empty());
        let from_profile = non_empty(&profile.servers.unwrap_or_default());
        let servers = by_precedence(
            non_empty(&options.server),
            flags.server,
            from_profile,
            flags.profile,
        );
        let token = options.token.clone().filter(|_| !flags.token_file);
        let token = token.map(TokenSource::Text);
        let token = token.or_else(|| options.token_file.clone().map(TokenSource::File));
        let from_profile = profile
            .token_file
            .map(|file| TokenSource::File(resolve_path(file)));
        Ok(Self {
            fleet: by_precedence(
                non_blank(options.default_fleet.as_deref()),
                false,
                non_blank(profile.fleet.as_deref()),
                flags.profile,
            ),
            servers: servers.unwrap_or_default(),
            allows_http: options.allow_http,
            token: by_precedence(token, flags.token_file, from_profile, flags.profile),
            ca_file: by_precedence(
                options.ca_file.clone(),
                flags.ca_file,
                profile.ca_file.map(resolve_path),
                flags.profile,
            ),
        })
    }
}

/// Chooses between an option's value and the profile's. A flag always wins; the profile wins over the environment only if it was
/// selected with `--profile`.
fn by_precedence<T>(
    given: Option<T>,
    is_flag: bool,
    from_profile: Option<T>,
    is_profile_flag: bool,
) -> Option<T> {
    if is_profile_flag && !is_flag {
        from_profile.or(given)
    } else {
        given.or(from_profile)
    }
}

fn non_blank(text: Option<&str>) -> Option<String> {
    text.map(str::trim)
        .filter(|text| !text.is_empty())
        .map(str::to_owned)
}

fn expand_tilde(path: PathBuf) -> PathBuf {
    match (path.strip_prefix("~"), home()) {
        (Ok(rest), Some(home)) => home.join(rest),
        _ => path,
    }
}

fn home() -> Option<PathBuf> {
    std::env::var_os("HOME").map(PathBuf::from)
}

pub fn config_dir() -> Option<PathBuf> {
    let config = std::env::var_os("XDG_CONFIG_HOME")
        .filter(|dir| !dir.is_empty())
        .map(PathBuf::from)
        .or_else(|| home().map(|home| home.join(".config")))?;
    Some(config.join("krakend-cm"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "current: prod\nprofiles:\n  prod:\n    servers: [https://a:9897, https://b:9897]\n    token_file: prod.token\n    fleet: shop\n  lab:\n    servers: [http://lab:9897]\n";

    fn options(profile: Option<&str>, server: &[&str]) -> (tempfile::TempDir, ClientOptions) {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("config.yml");
        std::fs::write(&path, FILE).expect("written");
        let client = ClientOptions {
            server: server.iter().map(|it| (*it).to_owned()).collect(),
            profile: profile.map(str::to_owned),
            config: Some(path),
            ..ClientOptions::default()
        };
        (dir, client)
    }

    #[test]
    fn a_flag_wins_over_the_profile_and_the_profile_over_the_default() {
        let (dir, client) = options(None, &[]);
        let target = ConnectionSettings::load(&client).expect("read");
        assert_eq!(target.servers, ["https://a:9897", "https://b:9897"]);
        let token = TokenSource::File(dir.path().join("prod.token"));
        assert_eq!(target.token, Some(token));
        let (_dir, client) = options(Some("lab"), &[]);
        let target = ConnectionSettings::load(&client).expect("read");
        assert_eq!(target.servers, ["http://lab:9897"]);
        let (_dir, client) = options(Some("lab"), &["http://x:1"]);
        assert_eq!(
            ConnectionSettings::load(&client).expect("read").servers,
            ["http://x:1"]
        );
    }

    #[test]
    fn flags_win_over_the_environment_and_that_over_the_current_profile() {
        let (dir, mut client) = options(Some("prod"), &["http://production:1"]);
        client.token = Some("of production".into());
        let target = ConnectionSettings::load(&client).expect("read");
        assert_eq!(target.servers, ["http://production:1"]);
        assert_eq!(
            target.token,
            Some(TokenSource::Text("of production".into()))
        );

        client.flags.profile = true;
        let target = ConnectionSettings::load(&client).expect("read");
        assert_eq!(target.servers, ["https://a:9897", "https://b:9897"]);
        let file = dir.path().join("prod.token");
        assert_eq!(target.token, Some(TokenSource::File(file)));

        client.flags.server = true;
        client.flags.token_file = true;
        client.token_file = Some("mine".into());
        let target = ConnectionSettings::load(&client).expect("read");
        assert_eq!(target.servers, ["http://production:1"]);
        assert_eq!(target.token, Some(TokenSource::File("mine".into())));
    }

    #[test]
    fn the_fleet_has_the_same_precedence() {
        let (_dir, mut client) = options(Some("prod"), &[]);
        for (variable, is_profile_flag, expected) in [
            (" ", false, "shop"),
            ("blog", false, "blog"),
            ("blog", true, "shop"),
        ] {
            client.default_fleet = Some(variable.into());
            client.flags.profile = is_profile_flag;
            let settings = ConnectionSettings::load(&client).expect("read");
            assert_eq!(settings.fleet.as_deref(), Some(expected));
        }
    }

    #[test]
    fn a_profile_that_is_not_there_and_a_file_that_is_wrong_are_named() {
        let (_dir, client) = options(Some("prdo"), &[]);
        let text = ConnectionSettings::load(&client)
            .expect_err("unknown")
            .to_string();
        assert!(text.contains("did you mean prod?"), "{text}");
        let (_dir, client) = options(None, &[]);
        let path = client.config.clone().expect("named");
        std::fs::write(&path, "profils: {}").expect("written");
        let text = format!(
            "{:#}",
            ConnectionSettings::load(&client).expect_err("wrong")
        );
        assert!(
            text.contains("profils") && text.contains("config.yml"),
            "{text}"
        );
        std::fs::write(&path, "profiles: {a: {ca_file: ca.pem}, a: {}}").expect("written");
        assert!(ConnectionSettings::load(&client).is_err(), "a is repeated");
    }
}
