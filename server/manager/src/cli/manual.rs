//! Shell completion and manual pages, made from the same definition as the help.

use std::path::Path;

use clap::CommandFactory;
use krakend_cli::output::print_line;
use krakend_settings::manual::{self, Shell};

use super::CliArguments;

/// `completion SHELL`: prints the completion script for a shell.
pub fn print_completion(shell: Shell) -> anyhow::Result<()> {
    print_line(&manual::completion_script(CliArguments::command(), shell)).map(drop)
}

/// `man DIR`: one page for the program and one for each command.
pub fn write_pages(directory: &Path) -> anyhow::Result<()> {
    let pages = manual::write_pages(CliArguments::command(), directory)?;
    print_line(&format!("{pages} pages in {}", directory.display())).map(drop)
}

#[cfg(test)]
mod tests {
    use clap::Command;

    use super::*;

    const NAME: &str = "krakend-cluster-manager";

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
            let script = manual::completion_script(CliArguments::command(), shell);
            assert!(script.contains("undrain"), "{shell}");
        }
    }
}
