//! Tests that no operator gets around an enforced policy, and that a second person reviews first.

use super::*;
use crate::{
    AuditActor, AuditChannel, IdentityCommand, NewToken, RolloutRetry, TokenGrant, TokenRecord,
    TokenRole, TokenScope,
};

/// A token's id and role.
#[derive(Clone, Copy)]
pub(super) struct Caller(u8, TokenRole);

const ADMIN: Caller = Caller(20, TokenRole::Admin);
pub(super) const MARIA: Caller = Caller(21, TokenRole::Operator);
pub(super) const JONAS: Caller = Caller(22, TokenRole::Operator);
const PIPELINE: Caller = Caller(23, TokenRole::Operator);

impl Caller {
    fn id(self) -> Uuid {
        Uuid::from_u128(self.0.into())
    }

    pub(super) fn sends(self, command: Command) -> Command {
        let actor = AuditActor {
            token_id: Some(self.id()),
            name: format!("token-{}", self.0),
            role: Some(self.1),
            address: None,
            via: AuditChannel::Api,
            request: String::new(),
            action: None,
        };
        Command::Audited {
            actor,
            command: Box::new(command),
        }
    }

    fn overrides(self, command: Command) -> Command {
        Command::Overriding {
            reason: "outage 4711".into(),
            command: Box::new(self.sends(command)),
        }
    }

    fn creation(self, grant: Option<TokenGrant>) -> Command {
        let record = TokenRecord {
            id: self.id(),
            name: format!("token-{}", self.0),
            role: self.1,
            sha256: Digest([self.0; 32]),
            created_by: "admin".into(),
            expires_ms: None,
        };
        let token = NewToken {
            record,
            scope: TokenScope::default(),
            is_isolated: false,
            grant,
            teams: Default::default(),
        };
        Command::Identity(Box::new(IdentityCommand::CreateToken(token)))
    }
}

fn with_approval() -> RolloutPolicy {
    RolloutPolicy {
        approval: Some(true),
        ..canary_of_one()
    }
}

fn options(policy: RolloutPolicy) -> RolloutOptions {
    RolloutOptions {
        policy,
        ..RolloutOptions::default()
    }
}

fn urgent() -> RolloutOptions {
    RolloutOptions {
        urgent: Some("quick".into()),
        ..RolloutOptions::default()
    }
}

fn rollback_to(version: u64) -> RolloutOptions {
    RolloutOptions {
        rollback_to: Some(version),
        ..RolloutOptions::default()
    }
}

fn failing_v2(version: u64) -> TestTraffic {
    match version {
        2 => TestTraffic::new(&[("/orders", 500, 200)]),
        _ => TestTraffic::healthy(),
    }
}

impl TestFleet {
    fn with_callers(policy: Option<RolloutPolicy>) -> Self {
        let mut world = Self::new(3, policy);
        for caller in [ADMIN, MARIA, JONAS] {
            world.apply_ok(caller.creation(None));
        }
        world.apply_ok(PIPELINE.creation(Some(TokenGrant::Publish)));
        world
    }

    pub(super) fn enforced(policy: RolloutPolicy, needs_second_person: bool) -> Self {
        let mut world = Self::with_callers(Some(policy));
        world.enforce(needs_second_person);
        world
    }

    fn enforce(&mut self, needs_second_person: bool) {
        self.apply_ok(ADMIN.sends(Command::SetEnforcement {
            fleet: fleet(),
            enforcement: Some(PolicyEnforcement {
                needs_second_person,
                allows_trials: false,
            }),
            by: "admin".into(),
        }));
    }

    fn publish_as(
        &mut self,
        caller: Caller,
        content: u8,
        options: RolloutOptions,
    ) -> CommandOutput {
        self.apply_ok(caller.sends(self.publish_command(content, options)))
    }

    fn action(&self, action: RolloutAction) -> Command {
        Command::SteerRollout {
            fleet: fleet(),
            id: self.rollout().id,
            action,
            by: "somebody".into(),
            attended: true,
        }
    }

    fn retry_command(&self, options: RolloutOptions, accept: bool) -> Command {
        let id = self.rollout().id;
        Command::RetryRollout(Box::new(RolloutRetry {
            fleet: fleet(),
            id,
            options,
            accept,
            by: "somebody".into(),
        }))
    }

    #[track_caller]
    fn violation(&mut self, command: Command) -> PolicyViolation {
        match self.apply(command) {
            Err(
                CommandError::PolicyEnforced { violation, .. }
                | CommandError::PolicyBindsGrant(violation),
            ) => violation,
            other => panic!("the policy has not refused it: {other:?}"),
        }
    }
}

/// Options that weaken [`with_approval`], each in another way.
fn weaker_options() -> Vec<RolloutOptions> {
    let none = RolloutPolicy::default;
    let all = NodeCountOrPercent::Nodes(3);
    let policies = [
        RolloutPolicy {
            approval: Some(false),
            ..none()
        },
        RolloutPolicy {
            verify_s: Some(59),
            ..none()
        },
        RolloutPolicy {
            canary: Some(CanarySelector::Size(all)),
            ..none()
        },
        RolloutPolicy {
            batches: Some(BatchSizes::Each(all)),
            ..none()
        },
        RolloutPolicy {
            max_unavailable: Some(all),
            ..none()
        },
        RolloutPolicy {
            node_deadline_s: Some(86_400),
            ..none()
        },
        RolloutPolicy {
            on_failure: Some(FailureAction::Halt),
            ..none()
        },
        RolloutPolicy {
            when_quiet: Some(LowTrafficAction::Proceed),
            ..none()
        },
    ];
    policies
        .into_iter()
        .map(options)
        .chain([urgent()])
        .collect()
}

#[test]
fn weaker_options_are_refused_in_a_publication_an_engine_change_and_a_retry() {
    let policy = RolloutPolicy {
        when_quiet: Some(LowTrafficAction::Wait),
        ..with_approval()
    };
    let mut world = TestFleet::enforced(policy, false);
    world.publish_as(MARIA, 2, RolloutOptions::default());
    world.run(120, failing_v2);
    assert_eq!(world.rollout().phase, RolloutPhase::RolledBack);
    for options in weaker_options() {
        let engine_change = Command::BeginRollout {
            fleet: fleet(),
            gateway: Some(GatewayKind::Krakend),
            options: Box::new(options.clone()),
            by: "maria".into(),
        };
        let retry = world.retry_command(options.clone(), false);
        for command in [
            world.publish_command(3, options.clone()),
            engine_change,
            retry,
        ] {
            // An admin is bound too, until they give a reason.
            world.violation(ADMIN.sends(command.clone()));
            world.violation(MARIA.overrides(command));
        }
    }
    let stricter = RolloutPolicy {
        verify_s: Some(600),
        ..RolloutPolicy::default()
    };
    world.publish_as(MARIA, 3, options(stricter));
    assert_eq!(world.rollout().rules.verify_ms, 600_000);
}

#[test]
fn an_operator_changes_neither_the_policy_nor_what_the_judge_finds() {
    let mut world = TestFleet::enforced(canary_of_one(), false);
    let settings = JudgeSettings {
        error_margin_ppm: Some(1_000_000),
        ..JudgeSettings::default()
    };
    let removal = Command::SetPolicy {
        fleet: fleet(),
        policy: None,
        by: "maria".into(),
    };
    let tolerance = Command::SetJudgeSettings {
        fleet: fleet(),
        settings: settings.clone(),
        by: "maria".into(),
    };
    let engine = Command::DeclareFleet {
        name: fleet(),
        gateway: GatewayKind::Krakend,
        by: "maria".into(),
    };
    for command in [removal.clone(), tolerance, engine] {
        assert_eq!(
            world.violation(MARIA.sends(command)),
            PolicyViolation::PolicyChange
        );
    }
    let plain = world.publish_command(2, RolloutOptions::default());
    let tolerant = plain.clone().with_judge_options(JudgeOptions {
        settings,
        expected: Vec::new(),
    });
    assert_eq!(
        world.violation(MARIA.sends(tolerant)),
        PolicyViolation::JudgeSettings
    );
    let declared = plain.with_judge_options(expecting("errors:/orders"));
    let confirmed = RolloutOptions {
        removals_confirmed: true,
        ..RolloutOptions::default()
    };
    for command in [declared, world.publish_command(2, confirmed)] {
        assert_eq!(
            world.violation(MARIA.sends(command)),
            PolicyViolation::Declaration
        );
    }
    world.apply_ok(ADMIN.sends(removal));
}

#[test]
fn an_operator_accepts_no_finding_but_resumes_a_pause() {
    let halting = RolloutPolicy {
        on_failure: Some(FailureAction::Halt),
        ..canary_of_one()
    };
    let mut world = TestFleet::enforced(halting, false);
    world.publish_as(MARIA, 2, RolloutOptions::default());
    world.settle();
    for action in [RolloutAction::Pause, RolloutAction::Resume] {
        world.apply_ok(MARIA.sends(world.action(action)));
    }
    world.run(120, failing_v2);
    assert_eq!(world.rollout().phase, RolloutPhase::Halted);
    let accepting = world.retry_command(RolloutOptions::default(), true);
    for command in [world.action(RolloutAction::Resume), accepting] {
        assert_eq!(
            world.violation(JONAS.sends(command)),
            PolicyViolation::AcceptedFinding
        );
    }
    world.apply_ok(MARIA.sends(world.action(RolloutAction::Abort)));
    world.settle();
    assert_eq!(world.serving(), [1, 1, 1]);
}

#[test]
fn an_override_is_audited_and_holds_for_one_rollout() {
    let mut world = TestFleet::enforced(with_approval(), false);
    let unapproved = options(RolloutPolicy {
        approval: Some(false),
        ..RolloutPolicy::default()
    });
    world.apply_ok(ADMIN.overrides(world.publish_command(2, unapproved)));
    assert!(!world.rollout().rules.approval);
    let record = world.state.audit().next_back().expect("a record");
    let after = record.after.as_deref().unwrap_or_default();
    assert!(
        after.contains("overrides the enforced policy: outage 4711"),
        "{after}"
    );
    world.run(120, failing_v2);
    world.apply_ok(MARIA.sends(world.action(RolloutAction::Retry)));
    assert!(world.rollout().rules.approval);
}

#[test]
fn only_the_previous_version_comes_back_at_once() {
    let mut world = TestFleet::with_callers(None);
    for content in [2, 3] {
        world.publish_as(MARIA, content, RolloutOptions::default());
    }
    world.enforce(true);
    // This only cancels the version that waits for its review, and changes no content.
    world.publish_as(MARIA, 9, RolloutOptions::default());
    world.publish_as(MARIA, 3, rollback_to(3));
    world.settle();
    world.publish_as(MARIA, 2, rollback_to(2));
    world.settle();
    assert_eq!(world.serving(), [6, 6, 6]);
    // Going back step by step reaches nothing older.
    world.publish_as(MARIA, 1, rollback_to(1));
    world.run_healthy(60);
    assert!(world.state.awaits_review(&world.rollout()));
    assert_eq!(world.serving(), [6, 6, 6]);
}

#[test]
fn a_person_undoes_a_rollback_at_once_and_a_pipeline_does_not() {
    for (caller, is_at_once) in [(MARIA, true), (PIPELINE, false)] {
        let mut world = TestFleet::with_callers(None);
        world.publish_as(MARIA, 2, RolloutOptions::default());
        world.enforce(true);
        world.publish_as(PIPELINE, 1, rollback_to(1));
        world.settle();
        assert_eq!(world.serving(), [3, 3, 3]);
        let undone = world.publish_as(caller, 2, rollback_to(2));
        assert_eq!(
            matches!(undone, CommandOutput::Published { .. }),
            is_at_once
        );
    }
}

#[test]
fn no_node_gets_a_version_before_a_second_person_approves_it() {
    let mut world = TestFleet::enforced(canary_of_one(), true);
    world.publish_as(MARIA, 2, RolloutOptions::default());
    world.run_healthy(900);
    world.fail_over();
    assert!(world.state.awaits_review(&world.rollout()));
    assert_eq!(world.serving(), [1, 1, 1]);
    let approval = world.action(RolloutAction::Approve);
    assert_eq!(
        world.violation(MARIA.sends(approval.clone())),
        PolicyViolation::OwnApproval
    );
    world.apply_ok(JONAS.sends(approval));
    world.run_healthy(300);
    assert_eq!(world.serving(), [2, 2, 2]);
}

#[test]
fn a_retry_by_a_colleague_does_not_let_the_author_approve() {
    let mut world = TestFleet::enforced(canary_of_one(), true);
    world.publish_as(MARIA, 2, RolloutOptions::default());
    world.apply_ok(JONAS.sends(world.action(RolloutAction::Abort)));
    world.settle();
    world.apply_ok(JONAS.sends(world.action(RolloutAction::Retry)));
    let approval = world.action(RolloutAction::Approve);
    assert_eq!(
        world.violation(MARIA.sends(approval)),
        PolicyViolation::OwnApproval
    );
}

#[test]
fn an_edit_of_a_pending_change_retains_its_author() {
    let mut world = TestFleet::enforced(canary_of_one(), true);
    world.publish_as(MARIA, 2, RolloutOptions::default());
    world.publish_as(JONAS, 3, RolloutOptions::default());
    let approval = world.action(RolloutAction::Approve);
    assert_eq!(
        world.violation(MARIA.sends(approval)),
        PolicyViolation::OwnApproval
    );
}

#[test]
fn content_keeps_its_author_and_its_way_back_under_another_number() {
    let mut world = TestFleet::enforced(canary_of_one(), true);
    for content in [2, 3] {
        world.publish_as(MARIA, content, RolloutOptions::default());
    }
    world.publish_as(PIPELINE, 2, rollback_to(2));
    let approval = world.action(RolloutAction::Approve);
    assert_eq!(
        world.violation(MARIA.sends(approval.clone())),
        PolicyViolation::OwnApproval
    );
    world.apply_ok(JONAS.sends(approval));
    world.run_healthy(300);
    assert_eq!(world.serving(), [4, 4, 4]);
    world.publish_as(MARIA, 1, rollback_to(1));
    // v2 never served, but its content did, as v4.
    world.publish_as(MARIA, 2, rollback_to(2));
    world.settle();
    assert_eq!(world.serving(), [6, 6, 6]);
}

#[test]
fn a_token_that_the_author_has_created_is_no_second_person() {
    let mut world = TestFleet::enforced(canary_of_one(), true);
    let author = Caller(30, TokenRole::Admin);
    let derived = Caller(31, TokenRole::Operator);
    world.apply_ok(ADMIN.sends(author.creation(None)));
    world.apply_ok(author.sends(derived.creation(None)));
    world.publish_as(author, 2, RolloutOptions::default());
    let approval = world.action(RolloutAction::Approve);
    assert_eq!(
        world.violation(derived.sends(approval)),
        PolicyViolation::OwnApproval
    );
}

#[test]
fn the_publish_grant_follows_a_policy_that_is_not_enforced() {
    let mut world = TestFleet::with_callers(Some(with_approval()));
    let skipping = world.publish_command(2, urgent());
    assert_eq!(
        world.violation(PIPELINE.sends(skipping)),
        PolicyViolation::Urgent
    );
    let plain = world.publish_command(2, RolloutOptions::default());
    world.apply_ok(PIPELINE.sends(plain.with_judge_options(expecting("errors:/orders"))));
    world.apply_ok(MARIA.sends(world.publish_command(3, urgent())));
}
