//! Parses settings files, environment variables and secret files in the same way for every binary. Sloppy input is accepted if
//! its meaning is certain. Otherwise the error says what is wrong, where, and how to fix it.

mod address;
mod diagnostics;

mod environment;
mod file;
mod input;
mod list;
pub mod manual;
mod nearest;
mod secret;
mod text;
mod value;

pub use address::{AddressError, bind_address, host, host_and_port, listen_address};
pub use diagnostics::{InvalidSettingsError, SettingsDiagnostics, SettingsError};
pub use environment::{variables, without_empty_variables};
pub use input::{exists, is_stdio, read};
pub use krakend_format::{DurationError, parse_duration};
pub use list::parse_list;
pub use nearest::nearest;
pub use secret::{
    LoadedSecret, SecretError, read_secret, read_token, restrict_stdout_permissions, split_secrets,
    strip_whitespace,
};
pub use text::{TextEncodingError, decode, read_text};
pub use value::{choice, socket_address, texts, yes_or_no};

/// Describes the sources of a binary's settings other than its command line: the environment and the settings file.
#[derive(Clone, Copy, Debug)]
pub struct SettingsSources {
    /// The name of the binary, whose `--help` lists all settings.
    pub program: &'static str,
    /// The prefix of the binary's environment variables.
    pub prefix: &'static str,
    /// The default settings file, which is read if no other is given.
    pub file: &'static str,
    /// Environment variables that have the prefix but are not settings. They are listed in lower case, without the prefix.
    pub other_variables: &'static [&'static str],
    /// Secrets that a settings file must not hold, and the setting that names a file for each.
    pub secrets: &'static [(&'static str, &'static str)],
}

/// The names of all settings, taken from the corresponding command-line flags.
pub fn keys<P: clap::Args>() -> Vec<String> {
    let command = P::augment_args(clap::Command::new("settings"));
    let flags = command.get_arguments().map(|it| it.get_id().to_string());
    flags.collect()
}

impl SettingsSources {
    /// Returns a hint for an unknown key: the setting that was probably meant, or else a pointer to `--help`.
    fn hint(&self, key: &str, known: &[String]) -> String {
        let known = || known.iter().map(String::as_str);
        let has_prefix = |known: &&str| !key.is_empty() && known.starts_with(key);
        match known().find(has_prefix).or_else(|| nearest(key, known())) {
            Some(suggestion) => format!("did you mean `{suggestion}`?"),
            None => format!("`{} --help` lists all", self.program),
        }
    }
}
