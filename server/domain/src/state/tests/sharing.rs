//! Tests that a state rebuilt from records shares memory with its predecessor and behaves identically.

use super::*;

#[test]
fn what_two_states_have_in_common_is_in_memory_once() {
    let mut group = TestCluster::bootstrapped();
    group.publish(None, 1).expect("published");
    let before = group.state.clone();
    group.publish(Some(Digest([1; 32])), 2).expect("published");
    let replaced = before
        .rebuild_from_records(snapshot(&group.state))
        .expect("readable");
    assert_eq!(snapshot(&replaced), snapshot(&group.state));
    let fleet = FleetName::default_fleet();
    let [old, new] = [&before, &replaced].map(|it| it.version(&fleet, 1).expect("kept"));
    assert!(Arc::ptr_eq(old, new));
    assert!(replaced.version(&fleet, 2).is_some());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_state_that_replaces_another_goes_on_as_if_it_had_been_there_alone(
        commands in proptest::collection::vec((0..100_000u64, any_command()), 1..60),
        cut in 0..60usize,
    ) {
        let mut group = TestCluster::forming();
        let mut before = group.state.clone();
        let half = commands.len() / 2;
        for (index, (step, command)) in commands[..half].iter().enumerate() {
            if index == cut {
                before = group.state.clone();
            }
            group.now += step;
            let _ = group.apply(command.clone());
        }
        let mut replaced = TestCluster {
            state: before.rebuild_from_records(snapshot(&group.state)).expect("readable"),
            ..group
        };
        prop_assert_eq!(replaced.state.series_bytes(), group.state.series_bytes());
        for (step, command) in &commands[half..] {
            group.now += step;
            replaced.now += step;
            prop_assert_eq!(group.apply(command.clone()), replaced.apply(command.clone()));
        }
        prop_assert_eq!(snapshot(&group.state), snapshot(&replaced.state));
    }
}
