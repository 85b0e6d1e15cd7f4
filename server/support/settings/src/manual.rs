//! Generates manual pages and shell completions from the definition of a command line, so that they agree with `--help`.

use std::io;
use std::path::{Path, PathBuf};

use clap::Command;
pub use clap_complete::Shell;

/// The manual pages could not be written.
#[derive(Debug, thiserror::Error)]
pub enum ManualError {
    #[error("there is a page for each command: name a directory for them")]
    NotADirectory,
    #[error("making {}", path.display())]
    CreateDirectory { path: PathBuf, source: io::Error },
    #[error("writing {}", path.display())]
    Write { path: PathBuf, source: io::Error },
}

/// Returns the completion script of `program` for a shell, without a final line break.
pub fn completion_script(mut program: Command, shell: Shell) -> String {
    let name = program.get_name().to_owned();
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut program, &name, &mut script);
    let script = String::from_utf8_lossy(&script);
    // In bash scripts, clap_complete spells a hyphen in the program's name in two ways, so that no subcommand would ever match.
    let (in_labels, in_values) = (name.replace('-', "__subcmd__"), name.replace('-', "__"));
    match shell {
        Shell::Bash => script.trim_end().replace(&in_labels, &in_values),
        _ => script.trim_end().to_owned(),
    }
}

/// Writes one page for `program` and one for each of its commands, and returns their number.
///
/// # Errors
/// `directory` is `-`, or it or a page cannot be written.
pub fn write_pages(program: Command, directory: &Path) -> Result<usize, ManualError> {
    if crate::is_stdio(directory) {
        return Err(ManualError::NotADirectory);
    }
    std::fs::create_dir_all(directory).map_err(|source| ManualError::CreateDirectory {
        path: directory.to_owned(),
        source,
    })?;
    // `help` gets no page, so the other pages must not refer to one.
    let mut program = program.disable_help_subcommand(true);
    program.build();
    let footer = format!("{} {}", program.get_name(), env!("CARGO_PKG_VERSION"));
    write_page_tree(&program, program.get_name(), &footer, directory)
}

fn write_page_tree(
    command: &Command,
    name: &str,
    footer: &str,
    directory: &Path,
) -> Result<usize, ManualError> {
    let path = directory.join(format!("{name}.1"));
    let mut page = Vec::new();
    // Omit the date and the manual's name, which does not fit between two long titles. Each is a space, because an empty field
    // would be dropped and the next field would take its position.
    clap_mangen::Man::new(command.clone().display_name(name.to_owned()))
        .title(name)
        .date(" ")
        .source(footer)
        .manual(" ")
        .render(&mut page)
        .and_then(|()| std::fs::write(&path, page))
        .map_err(|source| ManualError::Write { path, source })?;
    let mut written = 1;
    for command in command.get_subcommands().filter(|it| !it.is_hide_set()) {
        let name = format!("{name}-{}", command.get_name());
        written += write_page_tree(command, &name, footer, directory)?;
    }
    Ok(written)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program() -> Command {
        let config = Command::new("config").subcommand(Command::new("publish"));
        Command::new("my-tool").subcommand(config)
    }

    #[test]
    fn bash_completes_the_subcommands_of_a_program_with_a_hyphen() {
        let script = completion_script(program(), Shell::Bash);
        let complete = "COMP_WORDS=(my-tool config pub); COMP_CWORD=2; _my__tool my-tool pub config; echo ${COMPREPLY[*]}";
        let mut bash = std::process::Command::new("bash");
        let output = bash
            .arg("-c")
            .arg(format!("{script}\n{complete}"))
            .output()
            .unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout), "publish\n");
    }

    #[test]
    fn no_page_refers_to_a_page_for_help() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(write_pages(program(), dir.path()).unwrap(), 3);
        for name in ["my-tool.1", "my-tool-config.1"] {
            let page = std::fs::read_to_string(dir.path().join(name)).unwrap();
            assert!(!page.contains("help(1)"), "{page}");
        }
    }
}
