//! Parses the command line of both programs, and writes their completions and manual pages.

use std::{ffi::OsString, path::PathBuf};

use clap::{ArgMatches, Command, FromArgMatches, error::ErrorKind};
use krakend_settings::manual::{self, Shell};

use crate::{
    ClientOptions, default_fleet, help,
    output::print_line,
    profile::ConnectionSettings,
    token_defaults::{self, TokenDefaults},
};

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

#[derive(clap::Subcommand)]
pub enum ManualCommand {
    /// Print a shell completion script
    Completion {
        /// Shell to generate the script for
        shell: Shell,
    },
    /// Write manual pages, one for each command
    Man {
        /// Output directory; created if missing
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
}

impl ManualCommand {
    pub fn run(self, program: Command) -> anyhow::Result<()> {
        let program = help::with_examples(program);
        let text = match self {
            Self::Completion { shell } => manual::completion_script(program, shell),
            Self::Man { directory } => {
                let pages = manual::write_pages(program, &directory)?;
                format!("{pages} pages in {}", directory.display())
            }
        };
        print_line(&text).map(drop)
    }
}

/// Parses `line`. A noun alone gets its default subcommand, so that `fleets` means `fleets list`.
pub fn parse(
    program: Command,
    line: impl IntoIterator<Item = OsString>,
) -> Result<ArgMatches, clap::Error> {
    let program = help::with_grouped_commands(help::with_examples(program));
    let program = krakend_settings::without_empty_variables(default_fleet::with_help(program));
    let mut line: Vec<_> = line.into_iter().collect();
    match &line[..] {
        // Clap's own help is not shown if a variable sets an option.
        [_] if program.is_subcommand_required_set() => line.push("-h".into()),
        [_, word] if word == "version" => line[1] = "--version".into(),
        _ => {}
    }
    let matches = parse_line(program.clone(), &line)?;
    // The line selects the profile, so the default fleet is known only after it is parsed.
    let Some(fleet) = configured_fleet(&matches) else {
        return Ok(matches);
    };
    default_fleet::configure(fleet);
    parse_line(
        default_fleet::with_default(program, default_fleet::name()),
        &line,
    )
}

/// Like [`parse`], with the fleet and the team that the caller's token implies. This may contact a manager.
pub fn parse_for_caller(
    program: Command,
    line: impl IntoIterator<Item = OsString>,
) -> Result<ArgMatches, clap::Error> {
    let mut line = Vec::from_iter(line);
    let mut matches = parse(program.clone(), line.clone())?;
    let defaults =
        client_options(&matches).and_then(|options| token_defaults::look_up(&matches, &options));
    let TokenDefaults { fleet, team } = defaults.unwrap_or_default();
    let end = line
        .iter()
        .position(|word| word == "--")
        .unwrap_or(line.len());
    if let Some(fleet) = fleet {
        default_fleet::configure(fleet);
        matches = parse(program.clone(), line.clone())?;
    }
    let Some(team) = team else {
        return Ok(matches);
    };
    line.insert(end, format!("--team={team}").into());
    // Other flags may rule a team out, as in a diff of two versions.
    Ok(parse(program, line).unwrap_or(matches))
}

fn client_options(matches: &ArgMatches) -> Option<ClientOptions> {
    matches.subcommand_name()?;
    let mut options = ClientOptions::from_arg_matches(matches).ok()?;
    options.complete(matches);
    Some(options)
}

/// An invalid profile is reported when the command connects, so that offline commands still work.
fn configured_fleet(matches: &ArgMatches) -> Option<String> {
    if let Some(fleet) = default_fleet::configured() {
        return Some(fleet.into());
    }
    ConnectionSettings::load_named(&client_options(matches)?)
        .ok()?
        .fleet
}

fn parse_line(mut program: Command, line: &[OsString]) -> Result<ArgMatches, clap::Error> {
    let error = match program.try_get_matches_from_mut(line) {
        Ok(matches) => return Ok(matches),
        Err(error) => error,
    };
    match with_default_subcommand(line, error.kind()) {
        Some(line) => program.try_get_matches_from_mut(line).map_err(|_| error),
        None => Err(error),
    }
}

/// Returns the command line with the default subcommand appended, or `None` if it failed to parse for another reason.
fn with_default_subcommand(line: &[OsString], error_kind: ErrorKind) -> Option<Vec<OsString>> {
    use ErrorKind::{DisplayHelpOnMissingArgumentOrSubcommand, MissingSubcommand};
    if ![MissingSubcommand, DisplayHelpOnMissingArgumentOrSubcommand].contains(&error_kind) {
        return None;
    }
    let is_named = |(noun, _): &&(&str, &str)| line.iter().any(|argument| argument == noun);
    let (_, verb) = DEFAULT_SUBCOMMANDS.iter().find(is_named)?;
    Some(line.iter().cloned().chain([verb.into()]).collect())
}
