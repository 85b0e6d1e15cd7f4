//! Holds the command tree to the convention, and to the released command lines.

use std::ffi::OsString;

use clap::{Arg, ArgMatches, Args, Command, Subcommand, error::ErrorKind};

use super::{
    table::{OVERVIEWS, REJECTED_VERBS},
    *,
};
use crate::{
    ClientOptions, OperatorCommand, command_line::ManualCommand, help,
    license::InstalledLicenseCommand, snapshot::RemoteSnapshotCommand,
};

/// The resources of which a group has exactly one, so that there is nothing to list.
const SINGLETONS: &[&str] = &["budget", "clock", "feature-level", "license", "secret"];

/// The commands whose subcommands work on local files, and not on items that a manager stores.
const TOOLS: &[&str] = &["debug", "openapi", "snapshot"];

/// The verbs beyond those of `VERBS`. Add one only if it neither lists, shows, makes nor removes.
const OWN_VERBS: &str = "abort acknowledge adopt approve cancel check collect combine-rules confirm \
    create-join diff drain enforce export freeze gateway import isolate-all list-join log migrate \
    pause policy probe promote publish raise reject reset restart resume retry rollback rotate \
    sign-out silence sources test transfer-leadership try unacknowledge undrain unenforce unfreeze \
    unsilence update usage use variables verify wait watch";

/// Names that a new filter might get by mistake, beyond the aliases of `FILTERS`.
const FILTER_SYNONYMS: &[&str] = &[
    "after",
    "count",
    "end",
    "filter",
    "fleets",
    "grep",
    "last",
    "match",
    "max-results",
    "nodes",
    "order-by",
    "range",
    "range-s",
    "sort-by",
    "start",
    "tail",
    "teams",
];

/// Flags that have the name of a filter's alias, and filter nothing.
const SETTINGS: &[&str] = &[
    "config promote --from",
    "config promote --to",
    "fleets check set --query",
    "openapi import --host",
    "secret rotate --to",
    "silences add --from",
    "teams set --host",
    "token create --fleets",
];

/// The tree of `krakendctl`, without the commands that its own crate declares.
fn shown_program() -> Command {
    let license = InstalledLicenseCommand::augment_subcommands(Command::new("license"));
    let snapshot = RemoteSnapshotCommand::augment_subcommands(Command::new("snapshot"));
    let program = ClientOptions::augment_args(Command::new("krakendctl"));
    let program = OperatorCommand::augment_subcommands(program);
    ManualCommand::augment_subcommands(program)
        .subcommand(license.subcommand_required(true))
        .subcommand(snapshot.subcommand_required(true))
}

struct TreeEntry {
    path: String,
    command: Command,
}

fn all_commands(parent: &Command, parent_path: &str) -> Vec<TreeEntry> {
    let mut entries = Vec::new();
    for command in parent.get_subcommands() {
        let path = join_path(parent_path, command.get_name());
        entries.extend(all_commands(command, &path));
        let command = command.clone();
        entries.push(TreeEntry { path, command });
    }
    entries
}

fn resources() -> Vec<TreeEntry> {
    let mut entries = all_commands(&shown_program(), "");
    entries.retain(|entry| entry.command.has_subcommands() && !TOOLS.contains(&&*entry.path));
    assert!(entries.len() > 15, "{} resources", entries.len());
    entries
}

struct LineParser {
    program: Command,
}

impl LineParser {
    fn new() -> Self {
        let program = with_aliases(shown_program());
        Self { program }
    }

    fn parse(&self, line: &str) -> Result<ArgMatches, clap::Error> {
        let words = ["krakendctl"].into_iter().chain(line.split(' '));
        let words = complete_line(&self.program, words.map(OsString::from).collect())?;
        self.program.clone().try_get_matches_from(words)
    }

    /// The shown spelling of the command that `line` runs.
    fn resolve(&self, line: &str) -> String {
        let matches = self.parse(line);
        let mut matches = &matches.unwrap_or_else(|error| panic!("{line}: {error}"));
        let mut path = String::new();
        while let Some((name, inner)) = matches.subcommand() {
            path = join_path(&path, name);
            matches = inner;
        }
        path
    }

    fn find(&self, path: &str) -> Option<&Command> {
        let mut names = path.split(' ');
        names.try_fold(&self.program, |parent, name| parent.find_subcommand(name))
    }
}

#[test]
fn the_aliases_collide_with_nothing() {
    with_aliases(shown_program()).debug_assert();
}

#[test]
fn every_resource_lists_and_shows_in_both_numbers() {
    let parser = LineParser::new();
    for TreeEntry { path, .. } in resources() {
        let mut verbs = Vec::new();
        if !SINGLETONS.contains(&path.as_str()) {
            verbs.extend(["list", "ls"]);
        }
        verbs.extend(["show", "get"]);
        for noun in [path.clone(), other_number(&path)] {
            for verb in &verbs {
                let line = format!("{noun} {verb}");
                assert!(parser.find(&line).is_some(), "`{line}` is missing");
            }
        }
    }
}

#[test]
fn a_bare_resource_lists_and_takes_the_flags_of_its_list() {
    let parser = LineParser::new();
    for TreeEntry { path, .. } in resources() {
        let verb = if SINGLETONS.contains(&path.as_str()) {
            "show"
        } else {
            "list"
        };
        let expected = parser.resolve(&format!("{path} {verb}"));
        assert_eq!(parser.resolve(&other_number(&path)), expected);
        if !OVERVIEWS.contains(&path.as_str()) {
            assert_eq!(parser.resolve(&format!("{path} -o json")), expected);
        }
    }
    for (line, expected) in [
        ("api-keys --fleet create --all", "api-keys list"),
        ("--profile fleets audit -fn 5 -q show", "audit list"),
        ("-ojson fleets --watch", "fleets list"),
        ("teams --fleet list show a", "teams show"),
        ("rollout --fleet shop", "rollout"),
        ("rollouts --fleet shop", "rollout list"),
        ("event ls --kind list", "events"),
        ("endpoints --unused --team orders", "endpoints list"),
        ("license list", "license show"),
        ("stats --fleet shop show", "stats"),
    ] {
        assert_eq!(parser.resolve(line), expected, "{line}");
    }
}

#[test]
fn help_and_mistakes_are_about_the_resource_and_not_about_its_list() {
    let parser = LineParser::new();
    let message = |line| parser.parse(line).expect_err(line).to_string();
    assert!(message("fleets --help").contains("unfreeze"));
    assert!(message("fleets creat shop").contains("'create'"));
    assert!(parser.parse("snapshot").is_err());
}

#[test]
fn every_verb_is_in_the_convention() {
    for TreeEntry { path, command } in resources() {
        for verb in command.get_subcommands().map(Command::get_name) {
            let is_standard = VERBS.iter().any(|row| row.shown.contains(&verb));
            let is_own = OWN_VERBS.split_whitespace().any(|own| own == verb);
            assert!(
                is_standard || is_own,
                "`{path} {verb}`: use a shown verb of VERBS, or add it to OWN_VERBS"
            );
        }
    }
}

#[test]
fn a_guessed_verb_runs_the_command_that_makes_or_removes() {
    let parser = LineParser::new();
    for (line, expected) in [
        ("fleet add shop", "fleets create"),
        ("fleet checks rm a", "fleets check remove"),
        ("team create orders", "teams set"),
        ("tokens delete ci", "token revoke"),
        ("silence rm 1", "silences end"),
        ("destination update team", "notifications add"),
        ("changes review p1", "queue show"),
        ("licence status", "license show"),
    ] {
        assert_eq!(parser.resolve(line), expected, "{line}");
    }
    for line in ["revocations revoke sub a", "nodes revoke a", "token set a"] {
        assert!(parser.parse(line).is_err(), "{line}");
    }
}

#[test]
fn a_dangerous_guess_is_rejected_with_advice() {
    let parser = LineParser::new();
    for rejected in REJECTED_VERBS {
        let line = format!("{} {}", rejected.resource, rejected.verb);
        let error = parser.parse(&line).expect_err(&line);
        assert!(error.to_string().contains(rejected.advice), "{error}");
    }
    let error = parser.parse("rollouts rm 7").expect_err("no alias");
    assert_eq!(error.kind(), ErrorKind::InvalidSubcommand);
    assert!(error.to_string().contains("`rollout abort`"), "{error}");
}

#[test]
fn every_filter_has_one_shown_flag() {
    for TreeEntry { path, command } in all_commands(&shown_program(), "") {
        let shown = command.get_arguments().filter(|flag| !flag.is_hide_set());
        let longs: Vec<_> = shown.filter_map(Arg::get_long).collect();
        for long in &longs {
            let flag = format!("{path} --{long}");
            let is_synonym = FILTER_SYNONYMS.contains(long)
                || FILTERS.iter().any(|filter| filter.aliases.contains(long));
            assert!(
                !is_synonym || SETTINGS.contains(&flag.as_str()),
                "`{flag}`: use the shown flag of FILTERS"
            );
        }
        assert_eq!(
            longs.contains(&"since"),
            longs.contains(&"until"),
            "`{path}`: flatten TimeRangeArgs"
        );
    }
}

#[test]
fn every_filter_takes_its_aliases() {
    let parser = LineParser::new();
    for line in [
        "requests --query a --host b --top 5",
        "api-keys -q a",
        "events -n 5",
        "stats --sort p99",
        "token create a --fleet shop",
    ] {
        parser.resolve(line);
    }
}

#[test]
fn help_shows_no_alias() {
    for TreeEntry { path, command } in all_commands(&with_aliases(shown_program()), "") {
        assert_eq!(command.get_visible_aliases().next(), None, "{path}");
        for flag in command.get_arguments() {
            let visible = flag.get_visible_aliases().unwrap_or_default();
            assert!(visible.is_empty(), "{path}: {visible:?}");
        }
    }
}

#[test]
fn the_tables_name_existing_commands() {
    let commands = all_commands(&shown_program(), "");
    let extra = EXTRA_ALIASES.iter().flat_map(|row| row.shown);
    let rejected = REJECTED_VERBS.iter().map(|row| &row.resource);
    for path in extra.chain(rejected).chain(REPORTS).chain(OVERVIEWS) {
        assert!(commands.iter().any(|entry| entry.path == *path), "{path}");
    }
    for command in shown_program().get_subcommands() {
        let name = command.get_name();
        let mut groups = help::GROUPS.iter();
        assert!(
            groups.any(|group| group.commands.contains(&name)),
            "{name} is in no group of the help"
        );
    }
}

#[test]
fn every_command_and_flag_of_the_previous_release_is_still_accepted() {
    let program = with_aliases(shown_program());
    let lines = include_str!("released_flags.txt").lines();
    for line in lines.filter(|line| !line.starts_with('#')) {
        let mut command = &program;
        for word in line.split(' ') {
            match word.strip_prefix("--") {
                Some(long) => assert!(has_flag(command, long), "{line}: {word}"),
                None => command = command.find_subcommand(word).expect(line),
            }
        }
    }
}

fn has_flag(command: &Command, long: &str) -> bool {
    command.get_arguments().any(|flag| {
        flag.get_long() == Some(long) || flag.get_all_aliases().unwrap_or_default().contains(&long)
    })
}

#[test]
fn short_help_has_the_usual_flags_and_a_verb_of_config_points_there() {
    let output = |line: &str| {
        let program = OperatorCommand::augment_subcommands(Command::new("krakendctl"));
        let words = ["krakendctl"].into_iter().chain(line.split(' '));
        let parsed = crate::command_line::parse(program, words.map(OsString::from));
        parsed.expect_err(line).to_string()
    };
    let short = output("config publish -h");
    assert!(
        short.contains("--wait") && !short.contains("--warm-up"),
        "{short}"
    );
    assert!(output("config publish --help").contains("--warm-up"));
    assert!(output("publish krakend.json").contains("`config publish`"));
}
