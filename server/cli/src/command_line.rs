//! Parses the command line of both programs, and writes their completions and manual pages.

use std::{ffi::OsString, path::PathBuf};

use clap::{ArgMatches, Command, FromArgMatches};
use krakend_settings::manual::{self, Shell};

use crate::{
    ClientOptions, default_fleet, help,
    output::print_line,
    profile::ConnectionSettings,
    spelling,
    token_defaults::{self, TokenDefaults},
};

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
        let program = help::with_examples(spelling::with_aliases(program));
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

/// Parses `line`. It may have any of the spellings that the module `spelling` accepts.
pub fn parse(
    program: Command,
    line: impl IntoIterator<Item = OsString>,
) -> Result<ArgMatches, clap::Error> {
    let program = help::with_short_help(spelling::with_aliases(program));
    let program = help::with_grouped_commands(help::with_examples(program));
    let program = krakend_settings::without_empty_variables(default_fleet::with_help(program));
    let mut line: Vec<_> = line.into_iter().collect();
    match &line[..] {
        // Clap's own help is not shown if a variable sets an option.
        [_] if program.is_subcommand_required_set() => line.push("-h".into()),
        [_, word] if word == "version" => line[1] = "--version".into(),
        _ => {}
    }
    let line = spelling::complete_line(&program, line)?;
    let matches = program.clone().try_get_matches_from(&line)?;
    // The line selects the profile, so the default fleet is known only after it is parsed.
    let Some(fleet) = configured_fleet(&matches) else {
        return Ok(matches);
    };
    default_fleet::configure(fleet);
    default_fleet::with_default(program, default_fleet::name()).try_get_matches_from(&line)
}

/// Like [`parse`], with the fleet and the team that the caller's token implies. This may contact a manager.
pub fn parse_for_caller(
    program: Command,
    line: impl IntoIterator<Item = OsString>,
) -> Result<ArgMatches, clap::Error> {
    let mut line = Vec::from_iter(line);
    let mut matches = parse(program.clone(), line.clone())?;
    default_fleet::note_flag(&matches);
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
    // Other flags may rule a team out, as in a rollback to a version.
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
