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
    clap_complete::generate(shell, &mut program, name, &mut script);
    String::from_utf8_lossy(&script).trim_end().to_owned()
}

/// Writes one page for `program` and one for each of its commands, and returns their number.
///
/// # Errors
/// `directory` is `-`, or it or a page cannot be written.
pub fn write_pages(mut program: Command, directory: &Path) -> Result<usize, ManualError> {
    if crate::is_stdio(directory) {
        return Err(ManualError::NotADirectory);
    }
    std::fs::create_dir_all(directory).map_err(|source| ManualError::CreateDirectory {
        path: directory.to_owned(),
        source,
    })?;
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
    let commands = command.get_subcommands().filter(|it| !it.is_hide_set());
    for command in commands.filter(|it| it.get_name() != "help") {
        let name = format!("{name}-{}", command.get_name());
        written += write_page_tree(command, &name, footer, directory)?;
    }
    Ok(written)
}
