//! The fleet that a command uses without `--fleet`: that of `KRAKEND_CM_FLEET`, of the profile, or
//! the only one that the token sees.
//!
//! Only a `--fleet` that defaults to `default` follows it. As an optional filter, or as a token's
//! binding, the flag's absence means all fleets, and that must not depend on the environment.

use std::sync::{
    OnceLock,
    atomic::{AtomicBool, Ordering},
};

use clap::{Arg, ArgMatches, Command, parser::ValueSource};

/// The fleet that every group has.
pub const BUILT_IN: &str = "default";

static CONFIGURED: OnceLock<String> = OnceLock::new();
static LACKS_FLAG: AtomicBool = AtomicBool::new(false);

/// Only the first call counts.
pub fn configure(fleet: String) {
    CONFIGURED.get_or_init(|| fleet);
}

pub fn configured() -> Option<&'static str> {
    CONFIGURED.get().map(String::as_str)
}

/// Records whether the parsed command has left its `--fleet` to the default.
pub fn note_flag(matches: &ArgMatches) {
    LACKS_FLAG.store(lacks_flag(matches), Ordering::Relaxed);
}

fn lacks_flag(matches: &ArgMatches) -> bool {
    if let Some((_, inner)) = matches.subcommand() {
        return lacks_flag(inner);
    }
    matches!(matches.try_contains_id("fleet"), Ok(true))
        && matches.value_source("fleet") == Some(ValueSource::DefaultValue)
}

/// Whether the command uses the built-in fleet only because nothing has named one.
pub fn is_implied() -> bool {
    LACKS_FLAG.load(Ordering::Relaxed) && configured().is_none()
}

pub fn name() -> &'static str {
    configured().unwrap_or(BUILT_IN)
}

/// Makes `fleet` the default of all commands that would use the built-in one.
pub fn with_default(program: Command, fleet: &'static str) -> Command {
    change_flags(program, &|flag| flag.default_value(fleet))
}

/// Names the sources of the default in the help of each such command.
pub fn with_help(program: Command) -> Command {
    change_flags(program, &|flag| {
        let help = flag.get_help().cloned().unwrap_or_default();
        flag.hide_default_value(true).help(format!(
            "{help} [default: KRAKEND_CM_FLEET, the profile's `fleet`, the token's only fleet, or `{BUILT_IN}`]"
        ))
    })
}

fn change_flags(command: Command, change: &impl Fn(Arg) -> Arg) -> Command {
    command
        .mut_args(|flag| {
            if flag.get_id() == "fleet"
                && matches!(flag.get_default_values(), [value] if value == BUILT_IN)
            {
                return change(flag);
            }
            flag
        })
        .mut_subcommands(|subcommand| change_flags(subcommand, change))
}

#[cfg(test)]
mod tests {
    use clap::Subcommand;

    use super::*;
    use crate::OperatorCommand;

    fn fleet_of(line: &str) -> Option<String> {
        let program = OperatorCommand::augment_subcommands(Command::new("m").no_binary_name(true));
        let parsed = with_default(program, "shop").try_get_matches_from(line.split(' '));
        let mut matches = &parsed.expect(line);
        while let Some((_, inner)) = matches.subcommand() {
            matches = inner;
        }
        let id = if line.starts_with("token create ") {
            "fleets"
        } else {
            "fleet"
        };
        matches.get_one::<String>(id).cloned()
    }

    #[test]
    fn naming_the_built_in_fleet_differs_from_naming_none() {
        for (line, expected) in [
            ("revocations add sub a", true),
            ("revocations add sub a --fleet default", false),
            ("teams set a", true),
            ("teams --fleet default set a", false),
            ("whoami", false),
        ] {
            let program =
                OperatorCommand::augment_subcommands(Command::new("m").no_binary_name(true));
            let matches = program.try_get_matches_from(line.split(' ')).expect(line);
            assert_eq!(lacks_flag(&matches), expected, "{line}");
        }
    }

    #[test]
    fn a_default_follows_the_configured_fleet_and_a_filter_or_binding_does_not() {
        for line in [
            "revocations add sub a",
            "config publish a",
            "teams set a",
            "queue",
            "token create-join",
        ] {
            assert_eq!(fleet_of(line).as_deref(), Some("shop"), "{line}");
        }
        assert_eq!(
            fleet_of("fleets freeze --fleet default").as_deref(),
            Some("default")
        );
        for line in [
            "nodes",
            "events",
            "notifications add a",
            "silences add --label a=b --for 1h",
            "token create a",
        ] {
            assert_eq!(fleet_of(line), None, "{line}");
        }
    }
}
