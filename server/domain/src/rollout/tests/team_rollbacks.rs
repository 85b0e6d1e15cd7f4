//! Tests that rollbacks, retries and changed grants neither lose nor revive anybody's change.

use super::*;
use crate::ChangeStatus::{Queued, Reverted, Served, Withdrawn};
use crate::{Owner, Team, TeamCommand};

fn set_prefixes(team: &str, prefixes: &[&str]) -> Command {
    let grant = Team {
        prefixes: prefixes.iter().map(ToString::to_string).collect(),
        ..Team::default()
    };
    let command = TeamCommand::SetTeam {
        name: team.into(),
        team: Some(grant),
        by: "admin".into(),
    };
    command.in_fleet(&fleet())
}

/// A fleet whose v2 has the first publication of team `a`.
fn with_served_publication() -> TestFleet {
    let mut world = TestFleet::shared();
    world.submit("a", 1);
    world.run_queue(100, &[]);
    world
}

fn previous_part(world: &TestFleet) -> Option<u64> {
    world
        .state
        .previous_part(&fleet(), &Owner::Team("a".into()))
}

#[test]
fn an_undo_goes_one_step_back_and_ends_no_other_owner_s_change() {
    let mut world = with_served_publication();
    let own = world.submit("a", 2);
    let other = world.submit("c", 1);
    world.run_queue(20, &[]);
    world.roll_back_team("a");
    assert_eq!(world.serving(), [2, 2, 2]);
    let withdrawn = Withdrawn { by: "a".into() };
    assert_eq!(
        [1, own, other].map(|id| world.status(id)),
        [Served, withdrawn, Queued]
    );
    world.run_queue(200, &[]);
    world.roll_back_team("c");
    assert_eq!(world.serving(), [5, 5, 5]);
    assert_eq!(
        [1, other].map(|id| world.status(id)),
        [Served, Reverted { version: 5 }]
    );
    assert_eq!(previous_part(&world), Some(1));
}

#[test]
fn the_platform_s_rollout_begins_again_after_a_team_s_rollback() {
    let mut world = with_served_publication();
    let options = RolloutOptions {
        removals_confirmed: true,
        ..RolloutOptions::default()
    };
    world.apply_ok(world.publish_command(9, options.clone()));
    let waiting = world.submit("b", 1);
    world.run_queue(20, &[]);
    world.roll_back_team("a");
    world.run_queue(20, &[]);
    assert_eq!(world.rollout().version, 5);
    assert_eq!(world.rollout().options, options);
    assert_eq!(world.status(waiting), Queued);
    world.run_queue(200, &[]);
    assert_eq!(world.serving(), [6, 6, 6]);
    assert_eq!(world.status(waiting), Served);
}

#[test]
fn a_later_version_of_the_platform_replaces_the_interrupted_one() {
    let mut world = with_served_publication();
    world.apply_ok(world.publish_command(8, RolloutOptions::default()));
    world.roll_back_team("a");
    world.apply_ok(world.publish_command(9, RolloutOptions::default()));
    world.run_queue(300, &[]);
    assert_eq!(world.serving(), [5, 5, 5]);
}

#[test]
fn prefixes_wait_for_pending_publications_and_earlier_changes_record_a_new_one() {
    let mut world = with_served_publication();
    world.submit("a", 2);
    let widen = set_prefixes("a", &["/a", "/shop"]);
    assert!(world.apply(widen.clone()).is_err());
    assert!(world.apply(set_prefixes("a", &["/a/v2"])).is_err());
    world.run_queue(100, &[]);
    assert_eq!(previous_part(&world), Some(2));
    world.apply_ok(widen);
    let serving = world
        .state
        .serving_change(&fleet(), &crate::Owner::Team("a".into()));
    let gained = &serving.expect("it serves").moved.gained;
    assert!(gained.covers("/shop/cart") && !gained.covers("/a/b"));
    world.submit("a", 3);
    world.run_queue(100, &[]);
    assert_eq!(previous_part(&world), Some(3));
}

#[test]
fn a_lost_prefix_makes_the_platform_s_older_parent_stale() {
    let mut world = with_served_publication();
    let first = world.state.version(&fleet(), 1).expect("retained").digest;
    assert!(world.state.has_only_team_versions_after(&fleet(), first));
    world.apply_ok(set_prefixes("a", &["/a/v2"]));
    assert!(!world.state.has_only_team_versions_after(&fleet(), first));
}

#[test]
fn repeating_the_serving_endpoints_leaves_the_way_back_open() {
    let mut world = with_served_publication();
    let repeated = world.submit("a", 1);
    world.run_queue(100, &[]);
    assert_eq!(world.status(repeated), Served);
    assert_eq!(previous_part(&world), Some(1));
}

#[test]
fn a_fleet_s_rollback_needs_a_number_to_go_past_reverted_endpoints() {
    let mut world = with_served_publication();
    world.submit("b", 1);
    world.run_queue(100, &[]);
    world.roll_back_team("a");
    let fleet = fleet();
    let first = world.state.rollback_candidates(&fleet).next();
    assert_eq!(first.map(|version| version.number), None);
}

#[test]
fn an_operator_s_retry_revives_no_cancelled_publication() {
    let mut world = TestFleet::shared();
    let id = world.submit("a", 1);
    world.run_queue(20, &[]);
    let by = "a-ci".into();
    world.apply_ok(
        crate::ChangeCommand::Cancel {
            id: crate::ChangeId::Team(id),
            by,
        }
        .in_fleet(&fleet()),
    );
    world.run_queue(100, &[]);
    let retried = world.apply(Command::SteerRollout {
        fleet: fleet(),
        id: world.rollout().id,
        action: RolloutAction::Retry,
        by: "admin".into(),
        attended: true,
    });
    assert!(matches!(retried, Err(CommandError::TeamState(_))));
}
