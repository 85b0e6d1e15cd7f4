//! Edits a command line where an alias cannot help: clap has no default subcommand.

use std::ffi::OsString;

use clap::{Arg, Command, error::ErrorKind};

use super::{
    default_verb, join_path,
    table::{CONFIG_VERBS, OVERVIEWS, REJECTED_VERBS, REPORTS, VERBS},
};

/// The innermost command that a line names.
struct NamedCommand<'p> {
    command: &'p Command,
    /// The shown spelling, such as `fleets check`.
    path: String,
    /// The index of its name in the line.
    index: usize,
    /// The index of the first later word that is neither a flag nor a flag's value.
    operand_index: Option<usize>,
}

/// Gives a bare resource its default verb, and drops a needless verb after a report. `program`
/// must have its aliases.
///
/// # Errors
/// The line has one of the verbs that are rejected with advice.
pub fn complete_line(
    program: &Command,
    mut line: Vec<OsString>,
) -> Result<Vec<OsString>, clap::Error> {
    let named = find_command(program, &line);
    if named.path.is_empty() {
        let word = named.operand_index.and_then(|index| line[index].to_str());
        if let Some(verb) = word.filter(|word| CONFIG_VERBS.contains(word)) {
            let message = format!("there is no command `{verb}`: use `config {verb}`\n");
            return Err(clap::Error::raw(ErrorKind::InvalidSubcommand, message).with_cmd(program));
        }
        return Ok(line);
    }
    let path = named.path.as_str();
    if let Some(index) = named.operand_index {
        let word = line[index].to_string_lossy().into_owned();
        reject_guessed_verb(program, path, &word)?;
        if REPORTS.contains(&path) && (stands_for(&word, "list") || stands_for(&word, "show")) {
            line.remove(index);
        }
        return Ok(line);
    }
    let is_overview = OVERVIEWS.contains(&path) && line[named.index] == named.command.get_name();
    let wants_help = line.iter().any(|word| word == "-h" || word == "--help");
    if let Some(verb) = default_verb(named.command)
        && !is_overview
        && !wants_help
    {
        line.insert(named.index + 1, verb.into());
    }
    Ok(line)
}

fn reject_guessed_verb(program: &Command, path: &str, word: &str) -> Result<(), clap::Error> {
    for rejected in REJECTED_VERBS {
        if rejected.resource == path && stands_for(word, rejected.verb) {
            let message = format!("there is no `{path} {word}`: {}\n", rejected.advice);
            return Err(clap::Error::raw(ErrorKind::InvalidSubcommand, message).with_cmd(program));
        }
    }
    Ok(())
}

fn stands_for(word: &str, verb: &str) -> bool {
    let row = VERBS.iter().find(|row| row.shown.contains(&verb));
    word == verb || row.is_some_and(|row| row.aliases.contains(&word))
}

fn find_command<'p>(program: &'p Command, line: &[OsString]) -> NamedCommand<'p> {
    let mut named = NamedCommand {
        command: program,
        path: String::new(),
        index: 0,
        operand_index: None,
    };
    // The innermost command's flags come last, and take precedence.
    let mut flags: Vec<&Arg> = program.get_arguments().collect();
    let mut words = line.iter().enumerate().skip(1).peekable();
    while let Some((index, word)) = words.next() {
        let word = word.to_string_lossy();
        if is_flag(&word) {
            if takes_next_word(&word, &flags) {
                // The value of some flags is optional.
                words.next_if(|(_, next)| !is_flag(&next.to_string_lossy()));
            }
            continue;
        }
        let Some(command) = named.command.find_subcommand(&*word) else {
            named.operand_index = Some(index);
            break;
        };
        let verb = default_verb(command).and_then(|verb| command.find_subcommand(verb));
        flags.extend(verb.into_iter().flat_map(Command::get_arguments));
        flags.extend(command.get_arguments());
        named.command = command;
        named.path = join_path(&named.path, command.get_name());
        named.index = index;
    }
    named
}

fn is_flag(word: &str) -> bool {
    word.starts_with('-') && word != "-" && word != "--"
}

/// Whether `word` ends with a flag whose value is the next word.
fn takes_next_word(word: &str, flags: &[&Arg]) -> bool {
    let needs_value =
        |flag: &&Arg| flag.get_action().takes_values() && !flag.is_require_equals_set();
    if let Some(long) = word.strip_prefix("--") {
        let flag = flags.iter().rfind(|flag| {
            let aliases = flag.get_all_aliases().unwrap_or_default();
            flag.get_long() == Some(long) || aliases.contains(&long)
        });
        return flag.is_some_and(needs_value);
    }
    let mut shorts = word.chars().skip(1);
    while let Some(short) = shorts.next() {
        let flag = flags.iter().rfind(|flag| {
            let aliases = flag.get_all_short_aliases().unwrap_or_default();
            flag.get_short() == Some(short) || aliases.contains(&short)
        });
        if flag.is_some_and(needs_value) {
            // The rest of the word is the value, as in `-ojson`.
            return shorts.next().is_none();
        }
    }
    false
}
