//! Property tests of `ClusterState::apply` over random sequences of commands.

use super::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_same_log_gives_the_same_state_and_a_snapshot_plus_the_rest_too(
        commands in proptest::collection::vec((0..100_000u64, any_command()), 1..60),
        cut in 0..60usize,
    ) {
        let mut whole = TestCluster::forming();
        let mut resumed = TestCluster::forming();
        for (index, (step, command)) in commands.iter().enumerate() {
            if index == cut {
                let loaded = ClusterState::from_records(snapshot(&resumed.state));
                resumed.state = loaded.expect("its own records");
            }
            whole.now += step;
            resumed.now += step;
            let (one, two) = (whole.apply(command.clone()), resumed.apply(command.clone()));
            prop_assert_eq!(one, two);
        }
        prop_assert_eq!(snapshot(&whole.state), snapshot(&resumed.state));
    }

    #[test]
    fn changed_keys_name_every_record_that_differs(
        commands in proptest::collection::vec((0..100_000u64, any_command()), 1..40),
    ) {
        let mut group = TestCluster::forming();
        let mut persisted: std::collections::BTreeMap<_, _> = snapshot(&group.state).into_iter().collect();
        for (step, command) in commands {
            group.now += step;
            group.index += 1;
            let outcome = group.state.apply(group.index, &entry(group.now, command));
            for key in outcome.changed {
                match group.state.encode_record(&key) {
                    Some(value) => persisted.insert(key.to_bytes(), value),
                    None => persisted.remove(&key.to_bytes()),
                };
            }
            let now: std::collections::BTreeMap<_, _> = snapshot(&group.state).into_iter().collect();
            prop_assert_eq!(&persisted, &now);
        }
    }

    #[test]
    fn seats_never_exceed_the_limit_while_it_stands(
        joins in proptest::collection::vec((1..12u128, any::<bool>()), 1..80),
        max in 1..6u32,
    ) {
        let mut group = TestCluster::bootstrapped();
        group.apply_ok(install_license(max, START * 2));
        for (node, leave) in joins {
            group.now += 1_000;
            if leave {
                let _ = group.apply(Command::LeaveNode { node_id: id(node), hold_seat: true });
            } else {
                let _ = group.join(node);
            }
            prop_assert!(group.state.seats_used(group.now) <= max);
        }
    }
}
