//! Tests the properties of generated fault schedules.

use super::*;

const ALL: [FaultKind; 12] = [
    FaultKind::Partition,
    FaultKind::Loss,
    FaultKind::Kill,
    FaultKind::Pause,
    FaultKind::Leader,
    FaultKind::RestartAll,
    FaultKind::Power,
    FaultKind::Corrupt,
    FaultKind::Wipe,
    FaultKind::Membership,
    FaultKind::Blackout,
    FaultKind::Clock,
];

#[test]
fn a_seed_gives_one_plan_whatever_the_order_of_kinds() {
    let mut backwards = ALL;
    backwards.reverse();
    assert_eq!(plan(7, &ALL, 3, 180_000), plan(7, &backwards, 3, 180_000));
    assert_ne!(plan(7, &ALL, 3, 180_000), plan(8, &ALL, 3, 180_000));
}

#[test]
fn faults_of_a_lane_follow_each_other_and_end_in_time() {
    for seed in 0..200 {
        let steps = plan(seed, &ALL, 5, 120_000);
        for lane in FaultLane::ALL {
            let mut free_from = 0;
            for step in steps.iter().filter(|step| step.lane == lane) {
                assert!(step.at_ms >= free_from, "seed {seed}: {step:?}");
                free_from = step.at_ms + step.lasts_ms;
                assert!(free_from <= 120_000, "seed {seed}: {step:?}");
            }
        }
    }
}

#[test]
fn packet_loss_does_not_change_the_other_faults_of_a_seed() {
    let others: Vec<FaultKind> = ALL
        .into_iter()
        .filter(|kind| *kind != FaultKind::Loss)
        .collect();
    for seed in 0..20 {
        let (lost, rest): (Vec<_>, Vec<_>) = plan(seed, &ALL, 3, 120_000)
            .into_iter()
            .partition(|step| step.lane == FaultLane::Loss);
        assert!(!lost.is_empty(), "seed {seed}");
        assert_eq!(rest, plan(seed, &others, 3, 120_000), "seed {seed}");
    }
}

#[test]
fn lanes_overlap_in_some_seed() {
    let overlaps = (0..20).any(|seed| {
        let steps = plan(seed, &ALL, 3, 120_000);
        steps.windows(2).any(|pair| {
            pair[0].lane != pair[1].lane && pair[1].at_ms < pair[0].at_ms + pair[0].lasts_ms
        })
    });
    assert!(overlaps);
}

#[test]
fn a_group_grows_to_its_hosts_and_never_below_what_it_was() {
    let mut largest = 0;
    for seed in 0..200 {
        let mut current = 3;
        for step in plan(seed, &ALL, 3, 600_000) {
            match step.fault {
                ManagerFault::Join { .. } => current += 1,
                ManagerFault::Leave { .. } => current -= 1,
                _ => {}
            }
            assert!((3..=5).contains(&current), "seed {seed}: {step:?}");
            largest = largest.max(current);
        }
    }
    assert_eq!((largest, manager_host_count(&ALL, 3)), (5, 5));
}

#[test]
fn only_a_membership_that_changes_needs_more_hosts() {
    let others: Vec<FaultKind> = ALL
        .into_iter()
        .filter(|kind| *kind != FaultKind::Membership)
        .collect();
    assert_eq!(manager_host_count(&others, 3), 3);
    let is_deployed = |target: &FaultTarget| target.number < 3;
    for step in plan(9, &others, 3, 600_000) {
        if let ManagerFault::Kill { victims } = &step.fault {
            assert!(victims.iter().all(is_deployed), "{step:?}");
        }
    }
}

#[test]
fn power_is_lost_by_all_and_by_all_but_one_that_sleeps() {
    let occurs = |has_paused: bool| {
        let mut steps = (0..20).flat_map(|seed| plan(seed, &[FaultKind::Power], 3, 120_000));
        steps.any(|step| match step.fault {
            ManagerFault::Power { victims, paused } => {
                paused.is_some() == has_paused && victims.len() == 3 - usize::from(has_paused)
            }
            _ => false,
        })
    };
    assert!(occurs(true) && occurs(false));
    let mut steps = (0..20).flat_map(|seed| plan(seed, &[FaultKind::Power], 3, 120_000));
    assert!(steps.any(|step| step.fault == ManagerFault::UnsyncedRestart));
}

#[test]
fn an_isolated_leader_is_back_before_connections_are_given_up() {
    for step in plan(3, &[FaultKind::Isolate], 3, 600_000) {
        assert!(step.lasts_ms < 4_000, "{step:?}");
        let leader = |victim: FaultTarget| victim.leader;
        assert!(
            matches!(step.fault, ManagerFault::Partition { shape: PartitionShape::Alone, victim } if leader(victim)),
            "{step:?}"
        );
    }
}

#[test]
fn clocks_are_wrong_both_ways_at_a_minority_that_may_lead() {
    for (managers, max) in [(3, 1), (5, 2)] {
        let mut seen = std::collections::BTreeSet::new();
        let steps = (0..20).flat_map(|seed| plan(seed, &ALL, managers, 120_000));
        for step in steps {
            if let ManagerFault::Clock { victims, ahead_s } = step.fault {
                assert!((1..=max).contains(&victims.len()), "{victims:?}");
                seen.insert((ahead_s > 0, victims[0].leader, victims.len()));
            }
        }
        assert_eq!(seen.len(), 4 * max, "{seen:?}");
    }
}

#[test]
fn without_kinds_nothing_happens() {
    assert!(plan(1, &[], 3, 60_000).is_empty());
}
