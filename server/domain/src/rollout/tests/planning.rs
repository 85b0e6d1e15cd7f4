//! Tests of batch planning and policy parsing.

use super::*;

fn plan(nodes: usize, policy: RolloutPolicy) -> (TestFleet, RolloutPlan) {
    let world = TestFleet::new(nodes, Some(policy));
    let plan = plan_batches(
        &world.state,
        &fleet(),
        RolloutChange::Version,
        &RolloutOptions::default(),
        &[],
    );
    (world, plan)
}

fn sizes(plan: &RolloutPlan) -> Vec<usize> {
    plan.batches.iter().map(|it| it.members.len()).collect()
}

fn zones_of_canary(world: &TestFleet, plan: &RolloutPlan) -> usize {
    let zones = plan.batches[0]
        .members()
        .map(|it| world.state.label(it.id, "zone"));
    zones.collect::<BTreeSet<_>>().len()
}

#[test]
fn the_recommended_policy_follows_the_size_of_the_fleet() {
    let table: [(usize, &[usize], u64, u32, usize); 4] = [
        (1, &[1], 5, 1, 1),
        (4, &[1, 1, 1, 1], 5, 1, 1),
        (40, &[2, 8, 30], 10, 4, 2),
        (210, &[3, 18, 84, 105], 15, 10, 3),
    ];
    for (nodes, batches, minutes, unavailable, zones) in table {
        let recommended = RolloutPolicy {
            recommended: true,
            ..RolloutPolicy::default()
        };
        let (world, plan) = plan(nodes, recommended);
        assert_eq!(sizes(&plan), batches);
        assert_eq!(
            (plan.rules.verify_ms, plan.rules.max_unavailable),
            (minutes * 60_000, unavailable)
        );
        assert_eq!(zones_of_canary(&world, &plan), zones, "{nodes} nodes");
    }
}

#[test]
fn a_canary_for_each_value_of_a_label_has_one_of_each_and_is_never_the_whole_fleet() {
    let canary = |text: &str| RolloutPolicy {
        canary: text.parse().ok(),
        ..RolloutPolicy::default()
    };
    let (world, by_zone) = plan(12, canary("each:zone"));
    assert_eq!(
        (sizes(&by_zone), zones_of_canary(&world, &by_zone)),
        (vec![3, 9], 3)
    );
    assert_eq!(sizes(&plan(3, canary("5")).1), [2, 1]);
}

#[test]
fn a_drained_node_is_no_canary() {
    let mut world = TestFleet::new(3, Some(canary_of_one()));
    world.apply_ok(Command::DrainNode {
        node_id: id(0),
        draining: true,
        by: "maria".into(),
    });
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.settle();
    assert_eq!(world.serving(), [1, 2, 1]);
}

#[test]
fn policies_are_read_as_people_type_them_and_wrong_ones_say_what_is_expected() {
    for (input, expected) in [
        (" 10 % , 50%, rest,", "10%,50%"),
        ("Each: 2", "each:2"),
        ("REST", "rest"),
    ] {
        assert_eq!(
            input.parse::<BatchSizes>().map(|it| it.to_string()),
            Ok(expected.into())
        );
    }
    for invalid in ["50%,10%", "each:0", "0", "101%", "1.5"] {
        let error = invalid
            .parse::<BatchSizes>()
            .expect_err(invalid)
            .to_string();
        assert!(
            error.contains(invalid) && error.contains("10%,50%"),
            "{error}"
        );
    }
    assert!("each:".parse::<CanarySelector>().is_err() && "-1".parse::<CanarySelector>().is_err());
    let none_unavailable = RolloutPolicy {
        max_unavailable: "0%".parse().ok(),
        ..RolloutPolicy::default()
    };
    assert!(none_unavailable.validate().is_err());
}

#[test]
fn shares_are_formatted_with_suitable_precision() {
    let shares = [(41, 1_000), (2, 1_000), (1, 100_000), (0, 5), (5, 5)];
    let shares = shares.map(|(some, all)| {
        RequestRatio {
            count: some,
            total: all,
        }
        .to_string()
    });
    assert_eq!(shares, ["4.1 %", "0.2 %", "< 0.1 %", "0 %", "100 %"]);
}
