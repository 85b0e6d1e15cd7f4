//! Supplies a default subcommand when only a noun is given, so that `fleets` means `fleets list`.

use std::ffi::OsString;

use clap::error::ErrorKind;

/// Each noun with its default subcommand. `managers` and `nodes` handle the default themselves, because they take flags.
const DEFAULT_SUBCOMMANDS: [(&str, &str); 9] = [
    ("fleets", "list"),
    ("config", "list"),
    ("license", "show"),
    ("token", "list"),
    ("clock", "status"),
    ("feature-level", "status"),
    ("secret", "status"),
    ("keyring", "list"),
    ("audit", "list"),
];

/// Returns the command line with the default subcommand appended, or `None` if it failed to parse for another reason.
pub fn append_to(line: &[OsString], error_kind: ErrorKind) -> Option<Vec<OsString>> {
    use ErrorKind::{DisplayHelpOnMissingArgumentOrSubcommand, MissingSubcommand};
    if ![MissingSubcommand, DisplayHelpOnMissingArgumentOrSubcommand].contains(&error_kind) {
        return None;
    }
    let is_named = |(noun, _): &&(&str, &str)| line.iter().any(|argument| argument == noun);
    let (_, verb) = DEFAULT_SUBCOMMANDS.iter().find(is_named)?;
    Some(line.iter().cloned().chain([verb.into()]).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::CliArguments;

    #[test]
    fn a_noun_alone_shows_its_list_or_state() {
        let read = |line: &str| CliArguments::parse_args(line.split(' ').map(OsString::from));
        for (noun, _) in DEFAULT_SUBCOMMANDS {
            for line in [format!("m {noun}"), format!("m {noun} -o json")] {
                assert!(read(&line).is_ok(), "{line}");
            }
        }
        assert!(read("m snapshot").is_err(), "there is nothing to show");
        assert!(read("m fleets creat x").is_err());
    }
}
