//! Fills in `--fleet` and `--team` for a token that has only one choice. Without them, such a token
//! would be refused, so no working command changes its meaning.

use std::time::Duration;

use clap::{ArgMatches, parser::ValueSource};
use krakend_api::{Permission, Session};

use crate::{ClientOptions, client::ApiClient, default_fleet};

/// After this, the command goes on with its ordinary defaults, and reports any error itself.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The values that the token implies for the flags that the command line lacks.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct TokenDefaults {
    pub fleet: Option<String>,
    pub team: Option<String>,
}

/// A parsed command's fleet, and which of its flags are open.
struct OpenFlags {
    fleet: String,
    is_fleet_open: bool,
    /// The permission that the command needs, if it acts for an owner and names no team.
    team_permission: Option<Permission>,
}

impl OpenFlags {
    fn of(matches: &ArgMatches) -> Option<Self> {
        let mut names = Vec::new();
        let mut command = matches;
        while let Some((name, inner)) = command.subcommand() {
            names.push(name);
            command = inner;
        }
        let fleet = command.try_get_one::<String>("fleet").ok()??.clone();
        let is_default = command.value_source("fleet") == Some(ValueSource::DefaultValue);
        let compares_versions = matches!(command.try_get_one::<u64>("to"), Ok(Some(_)))
            && matches!(command.try_get_one::<String>("to_fleet"), Ok(None));
        // Elsewhere `--team` is a filter, whose absence means all teams.
        let team_permission = match names.as_slice() {
            ["config", "diff"] if compares_versions => None,
            ["config", "check" | "diff"] => Some(Permission::Check),
            ["config", "publish" | "promote" | "try" | "rollback"] => Some(Permission::Publish),
            ["config", "export"] => Some(Permission::Inspect),
            _ => None,
        };
        let lacks_team = matches!(command.try_get_one::<String>("team"), Ok(None));
        Some(Self {
            fleet,
            is_fleet_open: is_default && default_fleet::configured().is_none(),
            team_permission: team_permission.filter(|_| lacks_team),
        })
    }

    fn fill(&self, session: &Session) -> TokenDefaults {
        let only_fleet = match session.visible_fleets().as_deref() {
            Some([only]) if self.is_fleet_open && *only != self.fleet => Some((*only).to_owned()),
            _ => None,
        };
        let fleet = only_fleet.as_deref().unwrap_or(&self.fleet);
        let team = self
            .team_permission
            .and_then(|permission| session.only_team(permission, fleet));
        TokenDefaults {
            team: team.map(Into::into),
            fleet: only_fleet,
        }
    }
}

/// Asks a manager for the caller's rights, unless the command line leaves nothing open.
pub fn look_up(matches: &ArgMatches, options: &ClientOptions) -> Option<TokenDefaults> {
    let open = OpenFlags::of(matches)?;
    if !open.is_fleet_open && open.team_permission.is_none() {
        return None;
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .ok()?;
    let session = runtime.block_on(async {
        let client = ApiClient::new(options).ok()?;
        tokio::time::timeout(LOOKUP_TIMEOUT, client.get("/v1/session"))
            .await
            .ok()?
            .ok()
    });
    // A resolver that hangs must not hold up the command.
    runtime.shutdown_background();
    Some(open.fill(&session?))
}

#[cfg(test)]
mod tests {
    use clap::{Command, Subcommand};

    use super::*;
    use crate::OperatorCommand;

    #[test]
    fn a_diff_of_two_versions_implies_no_team() {
        for (line, implies_team) in [
            ("config diff 1 2", false),
            ("config diff 1 2 --to-fleet eu", true),
            ("config diff --file a", true),
            ("config promote --from a --to b", true),
        ] {
            let program = Command::new("m").no_binary_name(true);
            let parsed =
                OperatorCommand::augment_subcommands(program).try_get_matches_from(line.split(' '));
            let open = OpenFlags::of(&parsed.expect(line)).expect(line);
            assert_eq!(open.team_permission.is_some(), implies_team, "{line}");
        }
    }
}
