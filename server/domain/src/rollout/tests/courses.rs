use super::*;

fn broken(version: u64) -> Traffic {
    match version {
        2 => Traffic::of(&[("/orders", 500, 200)]),
        _ => Traffic::good(),
    }
}

fn begun(nodes: usize, policy: Policy) -> World {
    let mut world = World::new(nodes, Some(policy));
    world.publish(2, How::default()).expect("published");
    world.settle();
    world
}

fn one_by_one() -> Policy {
    Policy {
        batches: "each:1".parse().ok(),
        ..canary_of_one()
    }
}

#[test]
fn a_fleet_without_a_policy_takes_a_version_at_once_unless_its_author_asks_for_stages() {
    let mut world = World::new(3, None);
    assert!(matches!(
        world.publish(2, How::default()),
        Ok(Applied::Published { .. })
    ));
    world.settle();
    assert_eq!(world.serving(), [2; 3]);
    let how = How {
        policy: canary_of_one(),
        ..How::default()
    };
    assert!(matches!(
        world.publish(3, how),
        Ok(Applied::RollingOut { .. })
    ));
    world.settle();
    assert_eq!(world.serving(), [3, 2, 2]);
}

#[test]
fn one_node_that_cannot_take_a_version_stops_it_before_any_has_changed() {
    let mut world = World::new(3, Some(canary_of_one()));
    world.unprepared.insert(id(2), "no such plugin".into());
    world
        .publish(
            2,
            How {
                urgent: Some("outage".into()),
                ..How::default()
            },
        )
        .expect("published");
    world.settle();
    assert_eq!(world.reason(), "gw-0002 cannot take it: no such plugin");
    assert_eq!(world.events(EventKind::VersionApplied), 3, "those of v1");
    world.unprepared.clear();
    assert!(
        world.publish(2, How::default()).is_ok(),
        "the machine is mended, the content is not to blame"
    );
}

#[test]
fn failed_content_is_refused_until_it_is_retried_and_newcomers_get_the_completed_version() {
    let mut world = begun(3, canary_of_one());
    world.run(10, broken);
    world.join(3);
    world.settle();
    assert_eq!(world.serving(), [1; 4]);
    let refused = world
        .publish(2, How::default())
        .expect_err("refused")
        .to_string();
    assert!(
        refused.contains("100 % fail") && refused.contains("rollout retry 1"),
        "{refused}"
    );
    assert_eq!(world.steer(Action::Retry), Ok(Applied::Rollout { id: 2 }));
    world.run_well(60);
    assert_eq!(world.serving(), [2; 4]);
}

#[test]
fn a_halted_rollout_stays_as_it_is_and_whoever_resumes_it_accepts_the_finding() {
    let mut world = begun(
        3,
        Policy {
            on_failure: Some(OnFailure::Halt),
            ..canary_of_one()
        },
    );
    let unlimited = |version| match version {
        2 => Traffic::of(&[("/orders", 200, 200)]),
        _ => Traffic::of(&[("/orders", 200, 100), ("/orders", 429, 100)]),
    };
    world.run(120, unlimited);
    assert_eq!(
        (world.rollout().phase, world.serving()),
        (Phase::Halted, vec![2, 1, 1])
    );
    world.steer(Action::Resume).expect("resumed");
    world.run(60, unlimited);
    assert_eq!(world.serving(), [2; 3]);
    assert!(!world.rollout().barred);
}

#[test]
fn a_canary_that_awaits_approval_or_is_paused_is_still_judged() {
    let mut world = begun(
        3,
        Policy {
            approval: Some(true),
            ..canary_of_one()
        },
    );
    world.run_well(120);
    assert_eq!(
        (world.rollout().phase, world.serving()),
        (Phase::AwaitingApproval, vec![2, 1, 1])
    );
    world.run(30, broken);
    assert_eq!(world.serving(), [1; 3]);

    let mut world = begun(3, canary_of_one());
    world.steer(Action::Pause).expect("paused");
    world.run_well(120);
    assert_eq!(world.serving(), [2, 1, 1]);
    world.run(30, broken);
    assert_eq!(world.serving(), [1; 3]);
    let refused = world
        .steer(Action::Approve)
        .expect_err("refused")
        .to_string();
    assert_eq!(
        refused,
        "cannot approve the rollout of v2, which was rolled back; you can retry it"
    );
}

#[test]
fn a_publication_during_a_rollout_first_returns_all_but_the_canary() {
    let mut world = begun(4, one_by_one());
    world.run_well(60);
    assert_eq!(world.serving(), [2, 1, 2, 1]);
    world.publish(3, How::default()).expect("published");
    assert!(world.planned().is_none(), "a node has yet to return");
    world.obey();
    assert_eq!(world.serving(), [2, 1, 1, 1]);
    world.settle();
    assert_eq!(world.serving(), [3, 1, 1, 1]);
}

#[test]
fn a_freeze_stops_pipelines_but_neither_people_nor_emergencies_nor_the_way_back() {
    let mut world = begun(3, canary_of_one());
    world.run_well(60);
    world.done(Command::SetFreeze {
        fleet: fleet(),
        reason: Some("sale".into()),
        by: "lena".into(),
    });
    assert!(matches!(
        world.publish(3, How::default()),
        Err(Rejected::Frozen { .. })
    ));
    world
        .publish(
            3,
            How {
                attended: true,
                ..How::default()
            },
        )
        .expect("a person");
    world
        .publish(
            4,
            How {
                urgent: Some("outage".into()),
                ..How::default()
            },
        )
        .expect("urgent");
    world.settle();
    assert_eq!(world.serving(), [4; 3]);
    let back = |to| How {
        back_to: Some(to),
        ..How::default()
    };
    assert!(
        world.publish(3, back(3)).is_err(),
        "v3 never completed: it is no way back"
    );
    world.publish(2, back(2)).expect("back");
    world.obey();
    assert_eq!(world.serving(), [5; 3]);
}

#[test]
fn an_abort_within_the_hour_returns_the_whole_fleet() {
    let mut world = begun(3, canary_of_one());
    world.run_well(60);
    world.join(3);
    world.settle();
    assert_eq!(world.serving(), [2; 4]);
    world.steer(Action::Abort).expect("aborted");
    world.settle();
    assert_eq!(
        (world.serving(), world.state.serving_version(&fleet())),
        (vec![1; 4], 1)
    );
}

#[test]
fn nodes_that_were_away_do_not_block_and_one_that_goes_away_blocks_until_its_deadline() {
    let policy = Policy {
        max_unavailable: "1".parse().ok(),
        ..Policy::default()
    };
    let mut world = World::new(4, Some(policy));
    world.set_state(0, NodeState::Unreachable);
    world.publish(2, How::default()).expect("published");
    world.set_state(1, NodeState::Unreachable);
    world.run_well(110);
    assert_eq!(world.serving(), [1, 1]);
    world.run_well(10);
    assert_eq!(world.rollout().phase, Phase::Complete);
    world.join(0);
    world.obey();
    assert_eq!(world.serving(), [2; 3]);
}

#[test]
fn a_canary_that_is_stopped_gets_a_stand_in_and_one_that_falls_silent_fails() {
    let mut world = begun(4, canary_of_one());
    world.done(Command::LeaveNode {
        node_id: id(0),
        hold_seat: true,
    });
    world.run_well(30);
    // From the zone of the one that stopped.
    assert_eq!(world.serving(), [2, 1, 1]);
    world.set_state(1, NodeState::Unreachable);
    world.run_well(20);
    assert_eq!(
        world.reason(),
        "gw-0001 became unreachable after its switch"
    );
    world.join(0);
    world.obey();
    assert_eq!(world.serving(), [1; 3]);
}

#[test]
fn no_deadline_runs_while_nobody_leads() {
    let mut world = World::new(3, Some(canary_of_one()));
    world.publish(2, How::default()).expect("published");
    while let Some(step) = world.planned() {
        world.done(step);
    }
    world.now += 600_000;
    world.fail_over();
    assert!(world.planned().is_none());
    world.now += 120_000;
    let step = world.planned().expect("a step");
    world.done(step);
    assert_eq!(world.reason(), "gw-0000 missed its deadline of 120 s");
}

#[test]
fn a_leader_that_dies_at_any_step_is_continued_and_its_step_is_taken_once() {
    let history = |dies_at: usize| {
        let mut world = World::new(3, Some(one_by_one()));
        world.publish(2, How::default()).expect("published");
        let mut steps = 0;
        while !world.rollout().is_over() {
            while let Some(step) = world.planned() {
                world.done(step.clone());
                steps += 1;
                if steps == dies_at {
                    world.fail_over();
                    assert!(world.apply(step).is_err(), "step {steps} was taken twice");
                }
                world.obey();
            }
            world.now += SAMPLE_MS;
            for node in world.active() {
                world.report(&node, Traffic::good().sample(world.now - SAMPLE_MS));
            }
        }
        let events = world.state.events().map(|it| it.message.clone());
        (steps, events.collect::<Vec<_>>())
    };
    let (steps, undisturbed) = history(0);
    assert!(steps > 10, "{steps}");
    for dies_at in 1..=steps {
        assert_eq!(history(dies_at).1, undisturbed, "at step {dies_at}");
    }
}

#[test]
fn a_restart_goes_node_after_node_and_not_beside_another_rollout() {
    let mut world = World::new(3, None);
    let restart = || Command::BeginRollout {
        fleet: fleet(),
        gateway: None,
        how: Box::default(),
        by: "maria".into(),
    };
    world.done(restart());
    assert!(matches!(
        world.apply(restart()),
        Err(Rejected::RolloutState(_))
    ));
    let mut restarting = Vec::new();
    while let Some(step) = world.planned() {
        world.done(step);
        let nodes = world.active();
        let waits = |node: &&NodeRecord| {
            let order = world.state.order(node);
            order.restart && !node.serves(1, (world.state.meta().epoch, order.generation))
        };
        restarting.push(nodes.iter().filter(waits).count());
        world.obey();
    }
    assert_eq!(restarting, [0, 1, 1, 1, 0]);
}

#[test]
fn the_version_to_go_back_to_is_never_pruned_and_old_rollouts_are_forgotten() {
    let mut world = World::new(1, Some(canary_of_one()));
    world.publish(2, How::default()).expect("published");
    world.run(20, broken);
    world.done(Command::LeaveNode {
        node_id: id(0),
        hold_seat: false,
    });
    for content in 3..70 {
        world.publish(content, How::default()).expect("published");
    }
    world.done(Command::PruneVersions {
        fleet: fleet(),
        keep: 2,
    });
    assert!(
        world
            .state
            .version(&fleet(), 1)
            .is_some_and(|it| it.has_document())
    );
    assert_eq!(world.state.rollouts(&fleet()).count(), 50);
    assert!(
        world.publish(2, How::default()).is_err(),
        "what failed is remembered longest"
    );
    world.fail_over();
}

#[test]
fn content_that_failed_on_an_endpoint_that_it_removes_gets_one_more_try_when_that_is_confirmed() {
    let mut world = World::new(3, Some(canary_of_one()));
    let confirmed = How {
        removals_confirmed: true,
        ..How::default()
    };
    for how in [How::default(), confirmed] {
        world.publish(2, how.clone()).expect("published");
        world.run(40, |version| match version {
            1 => Traffic::good(),
            _ => Traffic::of(&[("/users", 404, 100)]),
        });
        let again = world.publish(2, how);
        assert!(
            matches!(again, Err(Rejected::FailedContent { .. })),
            "{again:?}"
        );
    }
}

#[test]
fn a_canary_by_a_label_that_no_node_has_is_refused() {
    let mut world = World::new(3, None);
    let each = |label: &str| How {
        policy: Policy {
            canary: Some(Canary::Each(label.into())),
            ..Policy::default()
        },
        ..How::default()
    };
    let refused = world.publish(2, each("zoen")).expect_err("refused");
    assert!(refused.to_string().contains("has the label `zoen`"));
    world.publish(2, each("zone")).expect("published");
}
