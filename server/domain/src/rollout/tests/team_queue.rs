//! Tests the teams' queue against the real planner and judge.

use sha2::Digest as _;

use super::enforcement::{JONAS, MARIA};
use super::*;
use crate::ChangeStatus::{
    AwaitingApproval, Cancelled, Failed, Queued, Reverted, RollingOut, Served, Superseded,
};
use crate::{
    ChangeCommand, ChangeContent, ChangeId, ChangeKind, ChangeRequest, ChangeStatus,
    ComposedVersion, ContentDigests, Owner, QueueStep, STALL_TIMEOUT_MS, Team, TeamCommand,
    TeamContent,
};

/// Team `a` owns `/a`, and so on.
const PATHS: [&str; 20] = [
    "/a", "/b", "/c", "/d", "/e", "/f", "/g", "/h", "/i", "/j", "/k", "/l", "/m", "/n", "/o", "/p",
    "/q", "/r", "/s", "/t",
];

fn submission(team: &str, content: u8) -> ChangeRequest {
    ChangeRequest {
        digests: ContentDigests::of_whole(Digest([content; 32])),
        ..ChangeRequest::new(ChangeKind::Publish(Owner::Team(team.into())), team)
    }
}

fn submit_command(request: ChangeRequest) -> Command {
    let content = ChangeContent::Endpoints {
        content: TeamContent::default(),
        is_served: false,
        source: None,
    };
    let request = Box::new(request);
    ChangeCommand::Submit { request, content }.in_fleet(&fleet())
}

impl TestFleet {
    fn with_teams(mut self) -> Self {
        for path in PATHS {
            let team = Team {
                prefixes: [path.into()].into(),
                ..Team::default()
            };
            self.apply_team(TeamCommand::SetTeam {
                name: path[1..].into(),
                team: Some(team),
                by: "admin".into(),
            });
        }
        self.run_queue(120, &[]);
        self
    }

    pub(super) fn shared() -> Self {
        Self::new(3, Some(canary_of_one())).with_teams()
    }

    fn apply_team(&mut self, command: TeamCommand) -> CommandOutput {
        self.apply_ok(command.in_fleet(&fleet()))
    }

    pub(super) fn submit(&mut self, team: &str, content: u8) -> u64 {
        match self.apply_ok(submit_command(submission(team, content))) {
            CommandOutput::Change(receipt) => receipt.change.expect("a change").number(),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn status(&self, id: u64) -> ChangeStatus {
        let change = self.state.change(&fleet(), ChangeId::Team(id));
        change.expect("retained").status.clone()
    }

    fn composed(&self) -> ComposedVersion {
        let Command::PublishWith {
            mut publication, ..
        } = self.publish_command(0, RolloutOptions::default())
        else {
            unreachable!()
        };
        publication.digest = Digest(sha2::Sha256::digest(self.index.to_be_bytes()).into());
        ComposedVersion {
            publication,
            upload: None,
            files: None,
        }
    }

    pub(super) fn roll_back_team(&mut self, team: &str) {
        let undo = ChangeCommand::Submit {
            request: Box::new(ChangeRequest::new(
                ChangeKind::Undo(Owner::Team(team.into()), None),
                team,
            )),
            content: ChangeContent::Document(Box::new(self.composed())),
        };
        self.apply_ok(undo.in_fleet(&fleet()));
        self.acknowledge_all();
    }

    fn step_queue(&mut self) {
        self.settle();
        let command = match self.state.next_queue_step(&fleet(), self.now) {
            None => return,
            Some(QueueStep::Expire { rollout }) => ChangeCommand::Expire { rollout },
            Some(QueueStep::Advance(id)) => ChangeCommand::Advance { id },
            Some(QueueStep::Compose(members)) => ChangeCommand::Start {
                ids: members.iter().map(|member| member.id).collect(),
                version: Box::new(self.composed()),
            },
        };
        self.apply_ok(command.in_fleet(&fleet()));
    }

    fn holds(&self, version: u64, id: u64) -> bool {
        let version = self.state.version(&fleet(), version);
        version.is_some_and(|version| {
            version
                .parts
                .values()
                .any(|held| *held == ChangeId::Team(id))
        })
    }

    /// Advances the clock. An endpoint fails while it comes from one of the `broken` publications.
    pub(super) fn run_queue(&mut self, seconds: u64, broken: &[u64]) {
        for _ in 0..seconds * 1_000 / SAMPLE_MS {
            self.step_queue();
            let state = self.state.clone();
            self.run(SAMPLE_MS / 1_000, |version| {
                let version = state.version(&fleet(), version);
                TestTraffic::new(&PATHS.map(|path| {
                    let id = version
                        .and_then(|version| version.parts.get(&Owner::Team(path[1..].into())));
                    let is_broken = id.is_some_and(|id| broken.contains(&id.number()));
                    (path, if is_broken { 500 } else { 200 }, 20)
                }))
            });
        }
    }

    fn failure_of(&self, id: u64) -> String {
        match self.status(id) {
            Failed { reason, .. } => reason,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn eighteen_of_twenty_teams_serve_within_four_rollouts_across_failovers() {
    let mut world = TestFleet::shared();
    let broken = [5, 14];
    for path in PATHS {
        world.submit(&path[1..], 1);
        world.step_queue();
    }
    for _ in 0..6 {
        world.run_queue(100, &broken);
        world.fail_over();
    }
    assert!(world.failure_of(5).starts_with("endpoint GET /e: 100 %"));
    assert!(world.failure_of(14).starts_with("endpoint GET /n: 100 %"));
    let serving = world.state.serving_version(&fleet());
    for id in 1..=20 {
        assert_eq!(world.holds(serving, id), !broken.contains(&id));
        assert_eq!(world.status(id) == Served, !broken.contains(&id));
    }
    assert_eq!(world.rollout().id, 4);
}

#[test]
fn a_failure_without_blame_is_bisected() {
    let mut world = TestFleet::new(3, None).with_teams();
    for path in &PATHS[..8] {
        world.submit(&path[1..], 1);
    }
    for _ in 0..10 {
        world.step_queue();
        let has_fault = world.holds(world.rollout().version, 6);
        world.prepare_errors.clear();
        if has_fault {
            world.prepare_errors.insert(id(0), "no secret".into());
        }
    }
    assert!(world.failure_of(6).ends_with("no secret"));
    assert_eq!((1..=8).filter(|id| world.status(*id) == Served).count(), 7);
    assert_eq!(world.rollout().id, 7);
}

#[test]
fn failed_endpoints_return_only_on_request_and_then_alone() {
    let mut world = TestFleet::shared();
    world.submit("a", 1);
    world.run_queue(100, &[1]);
    let rejection = world.apply(submit_command(submission("a", 1)));
    assert!(matches!(rejection, Err(CommandError::BarredContent(_))));
    world.submit("b", 1);
    world.apply_ok(submit_command(ChangeRequest {
        is_retry: true,
        ..submission("a", 1)
    }));
    world.submit("c", 1);
    let batches = world.state.queued_batches(&fleet());
    assert_eq!(Vec::from_iter(batches.iter().map(Vec::len)), [2, 1]);
}

#[test]
fn a_declaration_excuses_only_the_endpoints_that_it_names() {
    let mut world = TestFleet::shared();
    world.apply_ok(submit_command(ChangeRequest {
        judge: expecting("errors:/a"),
        ..submission("a", 1)
    }));
    world.submit("b", 1);
    world.run_queue(400, &[1, 2]);
    assert_eq!(world.status(1), Served);
    assert!(world.failure_of(2).contains("GET /b"));
}

#[test]
fn a_fleet_s_rollback_requeues_the_batch_and_tells_the_teams_that_it_reverts() {
    let mut world = TestFleet::shared();
    world.submit("a", 1);
    world.run_queue(100, &[]);
    world.submit("b", 1);
    world.run_queue(20, &[]);
    assert_eq!([1, 2].map(|id| world.status(id)), [Served, RollingOut]);
    let back = RolloutOptions {
        rollback_to: Some(1),
        ..RolloutOptions::default()
    };
    world.publish(1, back).expect("published");
    assert_eq!(world.status(1), Reverted { version: 4 });
    assert_eq!(world.status(2), Queued);
    assert_eq!(world.events(EventKind::TeamPublicationReverted), 1);
    world.run_queue(200, &[]);
    let serving = world.state.serving_version(&fleet());
    assert!(world.holds(serving, 2) && !world.holds(serving, 1));
    assert!(world.apply(submit_command(submission("a", 1))).is_err());
}

#[test]
fn the_platform_s_publication_keeps_the_teams_and_the_queue_waits_for_it() {
    let mut world = TestFleet::shared();
    world.submit("a", 1);
    world.run_queue(100, &[]);
    world.submit("b", 1);
    world.run_queue(20, &[]);
    world
        .publish(9, RolloutOptions::default())
        .expect("published");
    world.run_queue(20, &[]);
    assert_eq!(world.status(2), Queued);
    assert!(world.holds(4, 1) && !world.holds(4, 2));
    world.run_queue(300, &[]);
    assert_eq!([1, 2].map(|id| world.status(id)), [Served, Served]);
}

#[test]
fn a_version_is_composed_again_under_the_same_key_if_a_batch_began_or_completed() {
    let compose = |world: &TestFleet| {
        let resource = crate::ResourceKey::Composition(fleet());
        let command = Command::Conditional {
            revision: world.state.revision(&resource),
            resource,
            command: Box::new(world.publish_command(9, RolloutOptions::default())),
        };
        Command::Idempotent {
            key: "platform".into(),
            request: Digest::default(),
            command: Box::new(command),
        }
    };
    let mut world = TestFleet::shared();
    world.submit("a", 1);
    for seconds in [20, 100] {
        let command = compose(&world);
        world.run_queue(seconds, &[]);
        let result = world.apply(command);
        assert!(result.is_err_and(|rejection| rejection.is_stale_composition()));
    }
    let output = world.apply_ok(compose(&world));
    assert!(!matches!(output, CommandOutput::Replayed { .. }));
}

#[test]
fn a_team_that_cancels_leaves_the_batch_and_an_operator_s_abort_ends_it() {
    let mut world = TestFleet::shared();
    for team in ["a", "b", "c"] {
        world.submit(team, 1);
    }
    world.run_queue(20, &[]);
    let by = String::from("a");
    world.apply_ok(
        ChangeCommand::Cancel {
            id: ChangeId::Team(1),
            by,
        }
        .in_fleet(&fleet()),
    );
    world.run_queue(20, &[]);
    assert_eq!([2, 3].map(|id| world.status(id)), [RollingOut, RollingOut]);
    assert!(!world.holds(world.rollout().version, 1));
    world.steer(RolloutAction::Abort).expect("aborted");
    world.run_queue(100, &[]);
    assert_eq!(world.status(3), Cancelled { by: "jonas".into() });
    assert_eq!(world.serving(), [1, 1, 1]);
}

#[test]
fn a_newer_publication_replaces_the_team_s_waiting_one() {
    let mut world = TestFleet::shared();
    world.submit("a", 1);
    world.submit("b", 1);
    world.step_queue();
    world.submit("a", 2);
    world.submit("a", 3);
    assert_eq!(
        world.status(3),
        Superseded {
            by: ChangeId::Team(4)
        }
    );
    world.run_queue(200, &[2]);
    assert_eq!(
        [1, 4].map(|id| world.status(id)),
        [
            Superseded {
                by: ChangeId::Team(4)
            },
            Served
        ]
    );
}

#[test]
fn approval_comes_before_the_queue_and_from_another_person() {
    let policy = RolloutPolicy {
        approval: Some(true),
        ..canary_of_one()
    };
    let mut world = TestFleet::enforced(policy, true).with_teams();
    world.apply_ok(MARIA.sends(submit_command(submission("a", 1))));
    world.run_queue(100, &[]);
    assert_eq!(world.status(1), AwaitingApproval);
    let approve = || {
        let by = "somebody".into();
        ChangeCommand::Approve {
            id: ChangeId::Team(1),
            by,
        }
        .in_fleet(&fleet())
    };
    assert!(world.apply(MARIA.sends(approve())).is_err());
    world.apply_ok(JONAS.sends(approve()));
    world.run_queue(100, &[]);
    assert_eq!(world.status(1), Served);
    let declaring = submit_command(ChangeRequest {
        judge: expecting("errors:/a"),
        ..submission("a", 2)
    });
    world.apply_ok(MARIA.sends(declaring));
    assert_eq!(world.status(2), AwaitingApproval);
}

#[test]
fn a_stalled_batch_has_a_deadline_unless_an_operator_paused_it() {
    let policy = RolloutPolicy {
        when_quiet: Some(LowTrafficAction::Wait),
        ..canary_of_one()
    };
    let mut world = TestFleet::new(3, Some(policy)).with_teams();
    let wait = |world: &mut TestFleet| {
        world.run(STALL_TIMEOUT_MS / 1_000 + 70, |_| TestTraffic::new(&[]));
        world.step_queue();
    };
    world.submit("a", 1);
    world.step_queue();
    world.settle();
    world.steer(RolloutAction::Pause).expect("paused");
    wait(&mut world);
    assert_eq!(world.status(1), RollingOut);
    world.steer(RolloutAction::Resume).expect("resumed");
    world.step_queue();
    assert_eq!(world.status(1), RollingOut);
    wait(&mut world);
    assert!(world.failure_of(1).contains("made no progress"));
    world.settle();
    assert_eq!(world.serving(), [1, 1, 1]);
}

#[test]
fn a_freeze_holds_what_pipelines_have_queued() {
    let mut world = TestFleet::shared();
    world.submit("a", 1);
    world.apply_ok(Command::SetFreeze {
        fleet: fleet(),
        reason: Some("sale".into()),
        by: "maria".into(),
    });
    world.run_queue(20, &[]);
    assert_eq!(world.status(1), Queued);
    let rejection = world.apply(submit_command(submission("b", 1)));
    let message = rejection.expect_err("the fleet is frozen").to_string();
    assert!(
        message.ends_with("(sale): publish again after the freeze"),
        "{message}"
    );
}

#[test]
fn a_quiet_team_can_roll_back_after_the_others_have_published_for_long() {
    let mut world = TestFleet::new(1, None).with_teams();
    world.submit("a", 1);
    for content in 0..30 {
        world.step_queue();
        world.submit("b", content);
    }
    world.apply_ok(Command::PruneVersions {
        fleet: fleet(),
        keep: 2,
    });
    world.apply_ok(Command::Tick);
    world.fail_over();
    let has_document = |number| {
        world
            .state
            .version(&fleet(), number)
            .expect("a version")
            .has_document()
    };
    assert!(has_document(1) && !has_document(2));
    assert!(
        world
            .state
            .changes_of(&fleet(), &Owner::Team("b".into()))
            .count()
            <= 23
    );
    let with_parts = world
        .state
        .versions
        .iter()
        .filter(|(_, _, version)| !version.parts.is_empty());
    assert!(with_parts.count() <= 5);
}

#[test]
fn no_two_teams_share_a_prefix() {
    let mut world = TestFleet::shared();
    for (prefix, is_free) in [("/a", false), ("/A/x", false), ("/ab", true)] {
        let team = Team {
            prefixes: [prefix.into()].into(),
            ..Team::default()
        };
        let command = TeamCommand::SetTeam {
            name: "new".into(),
            team: Some(team),
            by: "admin".into(),
        };
        assert_eq!(world.apply(command.in_fleet(&fleet())).is_ok(), is_free);
    }
}
