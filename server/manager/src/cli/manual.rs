//! Shell completion and manual pages, made from the same definition as the help.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::{Command, CommandFactory};
use clap_complete::Shell;
use krakend_cli::output::print_line;

use super::CliArguments;

const NAME: &str = "krakend-cluster-manager";

/// `completion SHELL`: prints the completion script for a shell.
pub fn print_completion(shell: Shell) -> anyhow::Result<()> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut CliArguments::command(), NAME, &mut script);
    print_line(String::from_utf8_lossy(&script).trim_end()).map(drop)
}

/// `man DIR`: one page for the program and one for each command.
pub fn write_pages(directory: &Path) -> anyhow::Result<()> {
    if krakend_settings::is_stdio(directory) {
        bail!("there is a page for each command: name a directory for them");
    }
    std::fs::create_dir_all(directory)
        .with_context(|| format!("making {}", directory.display()))?;
    let mut definition = CliArguments::command();
    definition.build();
    let mut written = Vec::new();
    write_page_tree(&definition, NAME, directory, &mut written)?;
    let summary = format!("{} pages in {}", written.len(), directory.display());
    print_line(&summary).map(drop)
}

fn write_page_tree(
    command: &Command,
    name: &str,
    directory: &Path,
    written: &mut Vec<PathBuf>,
) -> anyhow::Result<()> {
    let path = directory.join(format!("{name}.1"));
    let mut page = Vec::new();
    let titled = command.clone().display_name(name.to_owned());
    // Omit the date and the manual's name, which does not fit between two long titles. Each is a space, because an empty field
    // would be dropped and the next field would take its position.
    clap_mangen::Man::new(titled)
        .title(name.to_owned())
        .date(" ")
        .source(concat!(
            "krakend-cluster-manager ",
            env!("CARGO_PKG_VERSION")
        ))
        .manual(" ")
        .render(&mut page)?;
    std::fs::write(&path, page).with_context(|| format!("writing {}", path.display()))?;
    written.push(path);
    let commands = command.get_subcommands().filter(|it| !it.is_hide_set());
    for command in commands.filter(|it| it.get_name() != "help") {
        let name = format!("{name}-{}", command.get_name());
        write_page_tree(command, &name, directory, written)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Collects every command recursively, with the full name that invokes it.
    fn collect_commands(command: &Command, name: &str, found: &mut Vec<(String, Command)>) {
        found.push((name.to_owned(), command.clone()));
        for subcommand in command.get_subcommands() {
            collect_commands(
                subcommand,
                &format!("{name} {}", subcommand.get_name()),
                found,
            );
        }
    }

    #[test]
    fn the_help_explains_every_argument_and_names_every_command() {
        let mut found = Vec::new();
        collect_commands(&CliArguments::command(), NAME, &mut found);
        assert!(found.len() > 50, "{}", found.len());
        for (name, command) in found {
            for argument in command.get_arguments() {
                let id = argument.get_id();
                assert!(argument.get_help().is_some(), "{name}: {id} has no help");
            }
            let about = command.get_about().map(ToString::to_string);
            let about = about.unwrap_or_default();
            assert!(!about.is_empty(), "{name} has no help");
            let mut subcommands = command.get_subcommands().map(Command::get_name);
            let missing =
                subcommands.find(|subcommand| name != NAME && !about.contains(subcommand));
            assert_eq!(missing, None, "{name}: {about}");
        }
    }

    #[test]
    fn every_command_has_a_page_and_is_completed() {
        let dir = tempfile::tempdir().expect("a directory");
        write_pages(dir.path()).expect("written");
        for (page, text) in [
            (NAME, "EXIT CODES"),
            ("krakend-cluster-manager-nodes-drain", "traffic"),
            ("krakend-cluster-manager-config-wait", "refuses"),
        ] {
            let found = std::fs::read_to_string(dir.path().join(format!("{page}.1")));
            let found = found.expect(page).to_uppercase();
            assert!(found.contains(&text.to_uppercase()), "{page}");
        }
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut CliArguments::command(), NAME, &mut script);
            let script = String::from_utf8(script).expect("text");
            assert!(script.contains("undrain"), "{shell}");
        }
    }
}
