//! Accepts the spellings that users guess, while help shows one.
//!
//! The derived command tree has only the shown spellings. [`with_aliases`] adds the others from the
//! [tables](table), and [`complete_line`] supplies the verb of a bare resource. A resource is a
//! command with a `list` or `show` subcommand, so a new one needs no registration.

mod line;
mod table;
#[cfg(test)]
mod tests;

use clap::{Arg, ArgAction, Command};

pub use line::complete_line;
use table::{EXTRA_ALIASES, FILTERS, LIST_FLAGS, REPORTS, VERBS};

/// Adds the hidden aliases of all commands and flags.
pub fn with_aliases(program: Command) -> Command {
    // The program's own flags are a manager's settings, which must be spelled as in its file.
    with_subcommand_aliases(program, "")
}

fn with_subcommand_aliases(parent: Command, parent_path: &str) -> Command {
    let is_resource = default_verb(&parent).is_some() && !parent_path.is_empty();
    let mut taken: Vec<String> = parent
        .get_subcommands()
        .flat_map(|command| command.get_all_aliases().chain([command.get_name()]))
        .map(str::to_owned)
        .collect();
    parent.mut_subcommands(|mut command| {
        let path = join_path(parent_path, command.get_name());
        for alias in command_aliases(&command, &path, is_resource) {
            if !taken.contains(&alias) {
                command = command.alias(leak(&alias));
                taken.push(alias);
            }
        }
        with_subcommand_aliases(with_flag_aliases(command), &path)
    })
}

fn command_aliases(command: &Command, path: &str, is_verb: bool) -> Vec<String> {
    let name = command.get_name();
    let mut aliases: Vec<&str> = Vec::new();
    for row in VERBS {
        if is_verb && row.shown.contains(&name) {
            aliases.extend(row.aliases);
        }
    }
    for row in EXTRA_ALIASES {
        if row.shown.contains(&path) {
            aliases.extend(row.aliases);
        }
    }
    let mut aliases: Vec<String> = aliases.into_iter().map(str::to_owned).collect();
    if default_verb(command).is_some() || REPORTS.contains(&path) {
        aliases.push(other_number(name));
    }
    aliases
}

fn with_flag_aliases(command: Command) -> Command {
    let longs: Vec<String> = command
        .get_arguments()
        .filter_map(Arg::get_long)
        .map(str::to_owned)
        .collect();
    let shorts: Vec<char> = command.get_arguments().filter_map(Arg::get_short).collect();
    command.mut_args(|mut flag| {
        let Some(long) = flag.get_long().map(str::to_owned) else {
            return flag;
        };
        let declared = flag.get_all_aliases().unwrap_or_default();
        let mut aliases: Vec<String> = declared.into_iter().map(str::to_owned).collect();
        if let Some(filter) = FILTERS.iter().find(|filter| filter.shown == long) {
            aliases.extend(filter.aliases.iter().copied().map(str::to_owned));
            if let Some(short) = filter.short
                && !shorts.contains(&short)
            {
                flag = flag.short_alias(short);
            }
        }
        if matches!(flag.get_action(), ArgAction::Append)
            && LIST_FLAGS.contains(&long.trim_end_matches('s'))
        {
            aliases.push(other_number(&long));
        }
        aliases.retain(|alias| !longs.contains(alias));
        aliases.sort();
        aliases.dedup();
        // Clearing the aliases first also hides those that an attribute has made visible.
        flag.alias(None)
            .aliases(aliases.iter().map(|alias| leak(alias)))
    })
}

/// The verb that a bare resource stands for, or `None` if the command is no resource.
fn default_verb(command: &Command) -> Option<&'static str> {
    let has_verb = |verb: &&str| {
        let mut subcommands = command.get_subcommands();
        subcommands.any(|subcommand| subcommand.get_name() == *verb)
    };
    ["list", "show", "status"].into_iter().find(has_verb)
}

/// The plural of a singular, and the singular of a plural. Irregular ones are in [`EXTRA_ALIASES`].
fn other_number(noun: &str) -> String {
    match noun.strip_suffix('s') {
        Some(singular) => singular.to_owned(),
        None => format!("{noun}s"),
    }
}

fn join_path(parent_path: &str, name: &str) -> String {
    if parent_path.is_empty() {
        return name.to_owned();
    }
    format!("{parent_path} {name}")
}

/// Clap takes only static names. A process builds its command tree a few times at most.
fn leak(name: &str) -> &'static str {
    name.to_owned().leak()
}
