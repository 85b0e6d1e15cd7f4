//! What people write into settings, variables and secret files, read the same way by every program: as it was meant where
//! that is certain, else refused with what, where and what to do.

mod address;
mod diagnostics;
mod duration;
mod environment;
mod file;
mod input;
mod list;
mod nearest;
mod secret;
mod text;
mod value;

pub use address::{bind_address, host, host_and_port, listen_address};
pub use diagnostics::{InvalidSettingsError, SettingsDiagnostics, SettingsError};
pub use duration::parse_duration;
pub use environment::{variables, without_empty_variables};
pub use input::{exists, is_stdio, read};
pub use list::parse_list;
pub use nearest::nearest;
pub use secret::{
    LoadedSecret, SecretError, read_secret, read_token, restrict_stdout_permissions, split_secrets,
    strip_whitespace,
};
pub use text::{TextEncodingError, decode, read_text};
pub use value::{choice, socket_address, texts, yes_or_no};

/// Where one program's settings come from beside its command line.
#[derive(Clone, Copy, Debug)]
pub struct SettingsSources {
    /// The program, whose `--help` lists all settings.
    pub program: &'static str,
    /// What its variables begin with.
    pub prefix: &'static str,
    /// The file that is read where none is named.
    pub file: &'static str,
    /// Variables with that prefix which are no settings, in lower case and without it.
    pub other_variables: &'static [&'static str],
    /// Secrets that a settings file must not hold, and the setting that names a file for each.
    pub secrets: &'static [(&'static str, &'static str)],
}

/// Names of all settings: the flags that stand for them.
pub fn keys<P: clap::Args>() -> Vec<String> {
    let command = P::augment_args(clap::Command::new("settings"));
    let flags = command.get_arguments().map(|it| it.get_id().to_string());
    flags.collect()
}

impl SettingsSources {
    /// What was probably meant by a name that is no setting's.
    fn hint(&self, key: &str, known: &[String]) -> String {
        let known = || known.iter().map(String::as_str);
        let has_prefix = |known: &&str| !key.is_empty() && known.starts_with(key);
        match known().find(has_prefix).or_else(|| nearest(key, known())) {
            Some(suggestion) => format!("did you mean `{suggestion}`?"),
            None => format!("`{} --help` lists all", self.program),
        }
    }
}
