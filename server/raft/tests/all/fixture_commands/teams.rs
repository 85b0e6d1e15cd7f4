//! Fixture commands for teams and their queue.

use krakend_domain::{Command, Digest, FleetName, Team, TeamCommand, TeamContent, TeamSubmission};

use super::audited;

pub fn commands() -> Vec<Command> {
    let team = Team {
        prefixes: ["/orders".into()].into(),
        hosts: ["orders:8080".into()].into(),
        required: [("auth/validator".into(), "{}".into())].into(),
        ..Team::default()
    };
    let commands = [
        TeamCommand::SetTeam {
            name: "orders".into(),
            team: Some(team),
            by: "admin".into(),
        },
        TeamCommand::Submit(TeamSubmission {
            team: "orders".into(),
            digest: Digest([131; 32]),
            content: TeamContent::default(),
            author: "orders-ci".into(),
            message: "Add returns".into(),
            expected: Vec::new(),
            attended: true,
            is_retry: false,
        }),
    ];
    Vec::from(commands.map(|command| audited(command.in_fleet(&FleetName::default_fleet()))))
}
