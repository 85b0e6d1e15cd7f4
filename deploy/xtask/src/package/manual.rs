//! Derives a manual page and a shell completion from `--help`, for a binary that generates neither itself.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::files::NamedTexts;
use super::release::capture_stdout;

/// Returns a single manual page that covers all commands, and a completion script for bash.
///
/// # Errors
/// The binary does not print its help.
pub fn from_help(
    program: &Path,
    name: &str,
) -> Result<(NamedTexts<String>, NamedTexts<&'static str>)> {
    // Wrap at 72 columns, to leave room for the manual page's margins on an 80-column terminal.
    let help = |command: &[&str]| {
        let mut process = Command::new(program);
        capture_stdout(process.args(command).arg("--help").env("COLUMNS", "72"))
    };
    let main_help = help(&[])?;
    let mut sections = vec![("DESCRIPTION".to_owned(), main_help.clone())];
    let commands = parse_commands(&main_help);
    for command in &commands {
        sections.push((
            format!("{name} {command}").to_uppercase(),
            help(&[command])?,
        ));
    }
    let words = completion_words(&sections, &commands);
    let script = format!("complete -o bashdefault -o default -W '{words}' {name}\n");
    let page = render_page(name, &sections)?;
    Ok((vec![(format!("{name}.1"), page)], vec![("bash", script)]))
}

fn render_page(name: &str, sections: &[(String, String)]) -> Result<String> {
    let about = sections.first().and_then(|(_, text)| text.lines().next());
    let about = about.context("the help says what the program is")?;
    let about = about.split_once(": ").map_or(about, |(_, rest)| rest);
    let mut page = format!(
        ".TH {name} 1\n.SH NAME\n{name} \\- {}\n",
        escape_troff(about.trim_end_matches('.'))
    );
    for (title, text) in sections {
        page += &format!(".SH \"{}\"\n.nf\n", escape_troff(title));
        for line in text.lines() {
            page += &escape_troff(line.trim_end());
            page += "\n";
        }
        page += ".fi\n";
    }
    Ok(page)
}

/// Escapes a line so that troff prints it verbatim.
fn escape_troff(line: &str) -> String {
    let line = line.replace('\\', "\\e").replace('-', "\\-");
    if line.starts_with(['.', '\'']) {
        format!("\\&{line}")
    } else {
        line
    }
}

/// Returns the subcommands listed in the help text, except `help`.
fn parse_commands(help: &str) -> Vec<&str> {
    let listed = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    listed
        .take_while(|line| !line.is_empty())
        // Skip the continuation lines of descriptions, which are indented further.
        .filter(|line| line.starts_with("  ") && !line.starts_with("   "))
        .filter_map(|line| line.split_whitespace().next())
        .filter(|word| *word != "help")
        .collect()
}

/// Returns the subcommands and long flags, separated by spaces, for bash's `complete -W`.
fn completion_words(sections: &[(String, String)], commands: &[&str]) -> String {
    let lines = sections.iter().flat_map(|(_, text)| text.lines());
    let flags = lines.flat_map(|line| line.split([' ', ',', '=']));
    let is_flag = |word: &&str| {
        let name = word.strip_prefix("--").unwrap_or_default();
        !name.is_empty() && name.chars().all(|it| it.is_ascii_lowercase() || it == '-')
    };
    let mut flags: Vec<&str> = flags.filter(is_flag).collect();
    flags.sort_unstable();
    flags.dedup();
    [commands, &flags].concat().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const HELP: &str = "\
A gateway: serves.

Commands:
  run   Run, with a long
        explanation
  help  Print this

Options:
      --log-level <LEVEL>  How much
  -h, --help               .Print help";

    #[test]
    fn commands_and_flags_are_found_in_the_help_and_the_page_shows_it_as_it_is() {
        let commands = parse_commands(HELP);
        assert_eq!(commands, ["run"]);
        let sections = [("DESCRIPTION".to_owned(), HELP.to_owned())];
        assert_eq!(
            completion_words(&sections, &commands),
            "run --help --log-level"
        );
        let page = render_page("gate", &sections).expect("a page");
        assert!(page.contains(".SH NAME\ngate \\- serves\n"), "{page}");
        assert!(
            page.contains("\n      \\-\\-log\\-level <LEVEL>  How"),
            "{page}"
        );
    }
}
