//! `profiles …`: lists, edits and switches the profiles. It contacts no manager and reads no token.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use krakend_log::print_stderr;
use krakend_redact::without_secrets;
use krakend_settings::parse_list;
use serde::Serialize;

use super::{ConnectionProfile, ProfilesFile, edit, non_blank};
use crate::{
    item::{ItemNotFoundError, format_fields},
    options::ClientOptions,
    tables::{or_dash, table},
};

/// The variables that take precedence over the current profile.
const OVERRIDING_VARIABLES: [&str; 6] = [
    "KRAKEND_CM_PROFILE",
    "KRAKEND_CM_SERVER",
    "KRAKEND_CM_TOKEN",
    "KRAKEND_CM_TOKEN_FILE",
    "KRAKEND_CM_CA_FILE",
    "KRAKEND_CM_FLEET",
];

#[derive(clap::Subcommand)]
pub enum ProfilesCommand {
    /// List the profiles, and mark the current one
    List,
    /// Show a profile; its token is never shown
    Show {
        /// Profile name [default: that of --profile, or the current one]
        name: Option<String>,
    },
    /// Make a profile the current one, which commands use without --profile
    Use {
        /// Profile name
        name: String,
    },
    /// Store --server, --token-file, --ca-file and --fleet as a new profile
    ///
    /// Only flags are stored, and no variables. A profile without a token file uses the token from the variables, or else from `login`.
    Create {
        /// Profile name
        name: String,
        /// Fleet of the commands that name none
        #[arg(long)]
        fleet: Option<String>,
    },
    /// Remove a profile; its token file and its login stay
    Remove {
        /// Profile name
        name: String,
    },
}

#[derive(Serialize)]
struct ProfileView {
    name: String,
    current: bool,
    servers: Vec<String>,
    token_file: Option<PathBuf>,
    ca_file: Option<PathBuf>,
    fleet: Option<String>,
}

#[derive(Serialize)]
struct ProfileList {
    file: PathBuf,
    profiles: Vec<ProfileView>,
}

impl ProfilesCommand {
    pub fn run(self, options: &ClientOptions) -> anyhow::Result<()> {
        let output = options.output;
        let path = ProfilesFile::path(options).context(
            "there is no home directory for the profiles: set HOME, or name a file with --config",
        )?;
        match self {
            Self::List => output.print(&list(&path, options)?, format_list),
            Self::Show { name } => {
                let file = ProfilesFile::load(&path, options)?;
                let name = name.or(options.profile.clone()).or(file.current.clone());
                let name = name.context("no profile is current: name one from `profiles list`")?;
                output.print(&view(&file, &name)?, format_fields)
            }
            Self::Use { name } => {
                edit::update(&path, |file| {
                    find(file, &name)?;
                    file.current = Some(name.clone());
                    Ok(())
                })?;
                warn_about_variables();
                output.print_confirmation(
                    "use-profile",
                    &name,
                    &format!("the current profile is {name}"),
                )
            }
            Self::Create { name, fleet } => {
                let profile = profile_from_flags(options, fleet.as_deref())?;
                edit::update(&path, |file| create(file, &name, profile))?;
                let text =
                    format!("created profile {name}; switch to it with `profiles use {name}`");
                output.print_confirmation("create-profile", &name, &text)
            }
            Self::Remove { name } => {
                edit::update(&path, |file| remove(file, &name))?;
                output.print_confirmation(
                    "remove-profile",
                    &name,
                    &format!("removed profile {name}"),
                )
            }
        }
    }
}

fn find<'f>(
    file: &'f ProfilesFile,
    name: &str,
) -> Result<&'f ConnectionProfile, ItemNotFoundError> {
    file.profiles.get(name).ok_or_else(|| {
        let names = file.profiles.keys().map(String::as_str);
        ItemNotFoundError::new("profile", name, "profiles list").with_known(names)
    })
}

fn view(file: &ProfilesFile, name: &str) -> Result<ProfileView, ItemNotFoundError> {
    let profile = find(file, name)?.clone();
    let servers = parse_list(&profile.servers.unwrap_or_default());
    Ok(ProfileView {
        name: name.to_owned(),
        current: file.current.as_deref() == Some(name),
        // A URL may have a password.
        servers: servers.iter().map(|url| without_secrets(url)).collect(),
        token_file: profile.token_file,
        ca_file: profile.ca_file,
        fleet: profile.fleet,
    })
}

fn list(path: &Path, options: &ClientOptions) -> anyhow::Result<ProfileList> {
    let file = ProfilesFile::load(path, options)?;
    let profiles = file.profiles.keys().map(|name| view(&file, name));
    Ok(ProfileList {
        file: path.to_owned(),
        profiles: profiles.collect::<Result<_, _>>()?,
    })
}

/// Variables are ignored, because they may describe the group that the shell works with now.
fn profile_from_flags(
    options: &ClientOptions,
    fleet: Option<&str>,
) -> anyhow::Result<ConnectionProfile> {
    let servers = parse_list(&options.server);
    ensure!(
        options.flags.server && !servers.is_empty(),
        "name the profile's managers with --server URL"
    );
    // A relative path in the file would be resolved against the file's directory.
    let absolute = |file: &Option<PathBuf>, is_flag: bool| match file {
        Some(file) if is_flag && krakend_settings::is_stdio(file) => {
            bail!("a profile cannot read standard input: name a file")
        }
        // A shell leaves the `~` of `--token-file=~/token` alone. It is expanded at each use.
        Some(file) if is_flag && file.starts_with("~") => Ok(Some(file.clone())),
        Some(file) if is_flag => Ok(Some(std::path::absolute(file)?)),
        _ => Ok(None),
    };
    Ok(ConnectionProfile {
        servers: Some(servers),
        token_file: absolute(&options.token_file, options.flags.token_file)?,
        ca_file: absolute(&options.ca_file, options.flags.ca_file)?,
        fleet: non_blank(fleet),
    })
}

fn create(file: &mut ProfilesFile, name: &str, profile: ConnectionProfile) -> anyhow::Result<()> {
    let is_allowed = |letter: char| letter.is_alphanumeric() || "-_.".contains(letter);
    ensure!(
        !name.is_empty() && name.chars().all(is_allowed),
        "a profile's name has only letters, digits, dots, hyphens and underscores"
    );
    ensure!(
        !file.profiles.contains_key(name),
        "there is a profile {name} already: choose another name, or run `profiles remove {name}` first"
    );
    file.profiles.insert(name.to_owned(), profile);
    Ok(())
}

fn remove(file: &mut ProfilesFile, name: &str) -> anyhow::Result<()> {
    find(file, name)?;
    if file.current.as_deref() == Some(name) {
        // Without a current profile, commands would silently go to the managers of the newest login.
        ensure!(
            file.profiles.len() == 1,
            "{name} is the current profile: switch to another with `profiles use NAME` first"
        );
        file.current = None;
    }
    file.profiles.remove(name);
    Ok(())
}

fn warn_about_variables() {
    for name in OVERRIDING_VARIABLES {
        if non_blank(std::env::var(name).ok().as_deref()).is_some() {
            print_stderr!("warning: {name} is set, and takes precedence over the current profile");
        }
    }
}

fn format_list(list: &ProfileList) -> String {
    if list.profiles.is_empty() {
        return format!(
            "no profiles in {}: add one with `profiles create NAME --server URL`",
            list.file.display()
        );
    }
    let mut table = table(&["name", "current", "servers", "fleet", "token file"]);
    for profile in &list.profiles {
        let mut servers = profile.servers.join(",");
        if servers.is_empty() {
            servers.push('-');
        }
        table.add_row([
            profile.name.clone(),
            if profile.current { "yes" } else { "" }.into(),
            servers,
            or_dash(profile.fleet.as_ref()),
            or_dash(profile.token_file.as_deref().map(Path::display)),
        ]);
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{profile::ConnectionSettings, test_support::parse_args};

    #[derive(clap::Args)]
    struct ProfilesArgs {
        #[command(subcommand)]
        command: ProfilesCommand,
    }

    #[test]
    fn a_new_profile_has_absolute_paths_except_those_in_the_home_directory() {
        let mut options = ClientOptions {
            server: vec!["http://a:9897".into()],
            token_file: Some("~/token".into()),
            ca_file: Some("ca.pem".into()),
            ..ClientOptions::default()
        };
        options.flags.server = true;
        options.flags.token_file = true;
        options.flags.ca_file = true;
        let profile = profile_from_flags(&options, None).expect("a profile");
        assert_eq!(profile.token_file, options.token_file);
        assert_eq!(profile.ca_file, std::path::absolute("ca.pem").ok());
    }

    #[test]
    fn profiles_are_created_switched_and_removed() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("new/config.yml");
        let defaults = ClientOptions {
            config: Some(path.clone()),
            ..ClientOptions::default()
        };
        let mut options = defaults.clone();
        options.server = vec!["http://maria:hunter2@a:9897".into()];
        options.flags.server = true;
        options.token_file = Some("from-a-variable".into());
        let run = |line| parse_args::<ProfilesArgs>(line)?.command.run(&options);
        for line in ["create a --fleet shop", "create b", "use a"] {
            run(line).expect(line);
        }
        let settings = ConnectionSettings::load_named(&defaults).expect("settings");
        assert_eq!(settings.servers, options.server);
        assert_eq!(settings.fleet.as_deref(), Some("shop"));
        assert_eq!(settings.token, None);
        let listed = serde_json::to_string(&list(&path, &defaults).expect("a list"));
        assert!(!listed.expect("JSON").contains("hunter2"));

        for line in ["create a", "create a:b", "use c", "remove a", "remove c"] {
            assert!(run(line).is_err(), "{line}");
        }
        for line in ["remove b", "remove a", "create c"] {
            run(line).expect(line);
        }
        let file = ProfilesFile::load(&path, &defaults).expect("a file");
        assert_eq!(Vec::from_iter(file.profiles.keys()), ["c"]);
        assert_eq!(file.current, None);
    }
}
