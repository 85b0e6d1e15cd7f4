//! Tests that the commands and settings in the README and the handbook exist, and that each alarm has a runbook.

use std::{ffi::OsString, path::Path};

use clap::{CommandFactory, error::ErrorKind};
use krakend_handbook::{HANDBOOK_DIR, HandbookResponse, source_files};
use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

use super::CliArguments;

const CLIENT: &str = "krakendctl";
const MANAGER: &str = "krakend-cluster-manager";
const README: &str = include_str!("../../../../README.md");
/// The commands that `krakendctl` leaves to the manager's program.
pub(super) const MANAGER_ONLY: [&str; 7] = [
    "recover",
    "https-ca",
    "kubernetes-secret",
    "snapshot inspect",
    "snapshot restore",
    "license issue",
    "license new-key",
];
/// Words that may precede a program's name in a command.
const PREFIXES: [&str; 8] = ["sudo", "-u", "krakend", "if", "until", "while", "!", "do"];

fn page(path: &str) -> &'static str {
    let file = source_files().iter().find(|file| file.path.ends_with(path));
    file.and_then(|file| file.markdown()).expect(path)
}

/// Splits a script into simple commands, and these into words, roughly as a shell does.
pub(super) fn split_script(script: &str) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    for line in script.replace("\\\n", " ").lines() {
        let mut words = vec![String::new()];
        let mut quote = None;
        for letter in line.chars() {
            let word = words.last_mut().expect("a word");
            match (quote, letter) {
                (Some(open), _) if open == letter => quote = None,
                (None, '"' | '\'') => quote = Some(letter),
                (None, '#') if word.is_empty() => break,
                (None, ' ') => words.push(String::new()),
                (None, '|' | '&' | ';' | '(' | ')' | '<' | '>') => {
                    // The descriptor of a redirection is no argument.
                    if letter == '>' && word == "2" {
                        word.clear();
                    }
                    commands.push(std::mem::replace(&mut words, vec![String::new()]));
                }
                _ => word.push(letter),
            }
        }
        commands.push(words);
    }
    for words in &mut commands {
        words.retain(|word| !word.is_empty());
    }
    commands
}

/// Returns the words from our program's name on, if the command runs it.
fn invocation(words: &[String]) -> Option<&[String]> {
    let position = words
        .iter()
        .position(|word| word == CLIENT || word == MANAGER)?;
    let before = &words[..position];
    let is_prefix = |word: &String| PREFIXES.contains(&word.as_str()) || word.contains('=');
    let is_run = before.iter().all(is_prefix) || before.last().is_some_and(|word| word == "--");
    is_run.then_some(&words[position..])
}

/// Inline code may omit required arguments, and have placeholders in place of values.
pub(super) fn parse_error(words: &[String], is_inline: bool) -> Option<String> {
    let line = words.join(" ");
    let is_manager_only = |command: &&str| line.starts_with(&format!("{CLIENT} {command}"));
    if MANAGER_ONLY.iter().any(is_manager_only) {
        return Some(format!("{line}: only {MANAGER} has this command"));
    }
    let error = CliArguments::parse_args(words.iter().map(OsString::from)).err()?;
    let is_placeholder = |word: &String| {
        word.contains(['$', '…']) || word.chars().all(|letter| letter.is_ascii_uppercase())
    };
    let is_acceptable = match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => true,
        ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => is_inline,
        ErrorKind::ValueValidation => words.iter().any(is_placeholder),
        ErrorKind::InvalidValue => {
            is_inline
                && words
                    .last()
                    .is_some_and(|word| word.starts_with("--") || is_placeholder(word))
        }
        _ => false,
    };
    (!is_acceptable).then(|| format!("{line}: {error}"))
}

#[test]
fn every_command_in_readme_and_handbook_parses() {
    let definition = CliArguments::command();
    let own = source_files()
        .iter()
        .filter(|file| file.path.starts_with(HANDBOOK_DIR));
    let pages = own.filter_map(|file| Some((file.path, file.markdown()?)));
    let mut errors = Vec::new();
    let mut found = 0;
    for (path, markdown) in pages.chain([("README.md", README)]) {
        let mut is_in_script = false;
        for event in Parser::new_ext(markdown, Options::ENABLE_TABLES) {
            let script = match &event {
                Event::Start(Tag::CodeBlock(kind)) => {
                    is_in_script = matches!(kind, CodeBlockKind::Indented)
                        || *kind == CodeBlockKind::Fenced("sh".into());
                    continue;
                }
                Event::End(TagEnd::CodeBlock) => {
                    is_in_script = false;
                    continue;
                }
                Event::Text(script) if is_in_script => script.to_string(),
                Event::Code(code) if code.contains(['|', '…', '[']) => continue,
                Event::Code(code) => {
                    match definition.find_subcommand(code.split(' ').next().unwrap_or_default()) {
                        Some(_) => format!("{MANAGER} {code}"),
                        None => code.to_string(),
                    }
                }
                _ => continue,
            };
            for words in split_script(&script) {
                let Some(words) = invocation(&words) else {
                    continue;
                };
                found += 1;
                errors.extend(
                    parse_error(words, !is_in_script).map(|error| format!("{path}: {error}")),
                );
            }
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    assert!(found > 500, "{found} commands");
}

#[test]
fn every_setting_that_must_be_equal_on_all_managers_exists() {
    let rows = page("reference/manager-settings.md")
        .lines()
        .filter(|line| line.starts_with("| `"));
    let cells = rows.filter_map(|row| row.split(" | ").next());
    let named = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    let settings: Vec<_> = named.filter_map(|code| code.split(':').next()).collect();
    assert!(settings.len() > 10, "{settings:?}");
    let definition = CliArguments::command();
    for setting in settings {
        let mut known = definition.get_arguments();
        assert!(
            known.any(|argument| argument.get_id() == setting),
            "{setting}"
        );
    }
}

#[test]
fn every_link_of_the_readme_leads_to_a_file_and_heading() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for event in Parser::new_ext(README, Options::ENABLE_TABLES) {
        let Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) = event else {
            continue;
        };
        if dest_url.contains("://") {
            continue;
        }
        let (path, anchor) = dest_url.split_once('#').unwrap_or((&dest_url, ""));
        let path = if path.is_empty() { "README.md" } else { path };
        assert!(root.join(path).exists(), "{dest_url}");
        if !anchor.is_empty() {
            let text = std::fs::read_to_string(root.join(path))
                .expect("a page")
                .to_lowercase();
            assert!(
                text.replace(' ', "-").contains(&format!("#-{anchor}\n")),
                "{dest_url}"
            );
        }
    }
}

fn assert_is_runbook(page: &str, name: &str) {
    let Some((_, rest)) = page.split_once(&format!("\n## {name}\n")) else {
        panic!("no runbook for {name}");
    };
    let runbook = rest.split("\n## ").next().unwrap_or_default();
    for part in ["**Impact.**", "**Check.**", "**Fix.**"] {
        assert!(runbook.contains(part), "{name} lacks {part}");
    }
}

#[test]
fn each_kind_of_incident_links_to_its_runbook() {
    for kind in krakend_alerting::AlarmKind::ALL {
        let name = kind.name();
        let url = krakend_handbook::runbook_url(name);
        let HandbookResponse::Redirect(target) = krakend_handbook::respond(&url, "") else {
            panic!("no runbook for {name}");
        };
        let link = target.replace("/docs/runbooks/", "").replace('#', ".md#");
        assert!(page("runbooks/README.md").contains(&link), "{link}");
        let file = link.split('#').next().unwrap_or_default();
        assert_is_runbook(page(&format!("runbooks/{file}")), name);
    }
}

#[test]
fn each_prometheus_alert_links_to_its_runbook() {
    let rules = include_str!("../../../../deploy/monitoring/rules.yml");
    let alerts: Vec<_> = rules.split("- alert: ").skip(1).collect();
    assert!(alerts.len() > 10);
    for alert in alerts {
        let name = alert.lines().next().unwrap_or_default();
        assert_is_runbook(page("runbooks/prometheus.md"), name);
        let own_url = format!("/docs/runbooks/prometheus#{}", name.to_lowercase());
        assert!(
            alert.contains(&own_url) || alert.contains("/docs/runbook/{{"),
            "{name}"
        );
    }
}
