//! Tests the removal of fleets and the declaration of their gateway.

use super::*;
use crate::{EventKind, GatewayKind, JoinRole, TieredWindowKey, WindowTier};

fn edge() -> FleetName {
    "edge".parse().expect("a name")
}

fn create() -> Command {
    Command::CreateFleet {
        name: edge(),
        by: "maria".into(),
    }
}

fn remove(name: FleetName) -> Command {
    let by = "maria".into();
    Command::RemoveFleet { name, by }
}

fn join_edge(number: u128) -> Command {
    Command::RegisterNode(NodeRegistration {
        fleet: edge(),
        ..registration(number, 1)
    })
}

fn publish_edge(digest: u8) -> Command {
    let Command::Publish(publication) = publish(None, digest) else {
        unreachable!("it publishes");
    };
    Command::Publish(VersionPublication {
        fleet: edge(),
        ..publication
    })
}

fn join_token(number: u128) -> Command {
    Command::CreateJoinToken(JoinTokenRecord {
        id: Uuid::from_u128(number),
        fleet: edge(),
        secret_sha256: Digest([number as u8; 32]),
        created_by: "admin".into(),
        expires_ms: START * 2,
        max_uses: 9,
        uses: 0,
        role: JoinRole::Node,
    })
}

/// Generates commands that create and remove a fleet, and add nodes, samples, versions and join tokens to it.
pub fn any_command() -> impl Strategy<Value = Command> {
    prop_oneof![
        Just(create()),
        Just(remove(edge())),
        Just(Command::DeclareFleet {
            name: edge(),
            gateway: GatewayKind::Krakend,
            by: "maria".into(),
        }),
        (6..8u128).prop_map(join_edge),
        (6..8u128, any::<bool>()).prop_map(|(number, hold_seat)| Command::LeaveNode {
            node_id: id(number),
            hold_seat,
        }),
        (6..8u128, 1..5u64).prop_map(|(number, seq)| record_samples(
            number,
            1,
            vec![sample(seq, 3)]
        )),
        (1..4u8).prop_map(publish_edge),
        (20..23u128).prop_map(join_token),
    ]
}

#[test]
fn a_fleet_stays_while_a_node_is_in_it_or_on_its_way_back() {
    let mut group = TestCluster::bootstrapped();
    group.apply_ok(create());
    group.apply_ok(join_edge(1));
    let in_use = CommandError::FleetInUse {
        nodes: vec!["gw-1".into()],
        total: 1,
    };
    assert_eq!(group.apply(remove(edge())), Err(in_use.clone()));
    let stop = Command::LeaveNode {
        node_id: id(1),
        hold_seat: true,
    };
    group.apply_ok(stop);
    assert_eq!(group.apply(remove(edge())), Err(in_use));
    group.advance(6 * 60_000);
    assert_eq!(group.apply_ok(remove(edge())), CommandOutput::Done);
    let rejoined = group.apply(join_edge(1));
    assert_eq!(rejoined, Err(CommandError::NoSuchFleet(edge())));
}

#[test]
fn what_belongs_to_a_fleet_goes_with_it_and_nothing_else() {
    let mut group = TestCluster::bootstrapped();
    group.publish(None, 9).expect("published");
    group.apply_ok(create());
    group.apply_ok(publish_edge(1));
    group.apply_ok(join_token(20));
    assert_eq!(group.apply_ok(remove(edge())), CommandOutput::Done);
    assert_eq!(group.state.versions(&edge()).count(), 0);
    assert!(group.state.join_token(Uuid::from_u128(20)).is_none());
    let newest = group.state.events().next().expect("an event");
    assert_eq!(newest.kind, EventKind::FleetRemoved);
    assert_eq!(newest.message, "maria removed fleet edge and its version");
    let default = FleetName::default_fleet();
    assert_eq!(group.state.versions(&default).count(), 1);
    assert_eq!(
        group.apply(remove(default)),
        Err(CommandError::DefaultFleet)
    );
    let unknown = group.apply(remove(edge()));
    assert_eq!(unknown, Err(CommandError::NoSuchFleet(edge())));
    // A new fleet with the same name starts again at version 1.
    group.apply_ok(create());
    let first = group.apply_ok(publish_edge(2));
    assert!(matches!(first, CommandOutput::Published { number: 1, .. }));
}

#[test]
fn late_minutes_do_not_recreate_the_total_of_a_removed_fleet() {
    let mut group = TestCluster::bootstrapped();
    group.apply_ok(create());
    group.apply_ok(join_edge(1));
    group.apply_ok(record_samples(1, 1, vec![sample(1, 3)]));
    group.apply_ok(Command::LeaveNode {
        node_id: id(1),
        hold_seat: false,
    });
    group.apply_ok(remove(edge()));
    group.advance(60 * 60_000);
    let total = TieredWindowKey::for_fleet(WindowTier::FleetTotal, 0, &edge());
    assert!(group.state.series(&total).is_none());
    let hours = group.state.windows_from(WindowTier::FleetHour, 0);
    assert_eq!(hours.count(), 1, "the minute was folded");
}

#[test]
fn a_declared_gateway_is_stored_and_removed_with_its_fleet() {
    let mut group = TestCluster::bootstrapped();
    let declare = |gateway| Command::DeclareFleet {
        name: edge(),
        gateway,
        by: "maria".into(),
    };
    assert_eq!(
        group.apply_ok(declare(GatewayKind::Krakend)),
        CommandOutput::Done
    );
    let repeated = group.apply_ok(declare(GatewayKind::Krakend));
    assert_eq!(repeated, CommandOutput::Unchanged);
    assert_eq!(group.apply_ok(create()), CommandOutput::Unchanged);
    let declared = group.state.declared_gateway(&edge());
    assert_eq!(declared, Some(GatewayKind::Krakend));
    group.apply_ok(declare(GatewayKind::Embedded));
    let loaded = ClusterState::from_records(group.state.records()).expect("readable");
    let declared = loaded.declared_gateway(&edge());
    assert_eq!(declared, Some(GatewayKind::Embedded));
    group.apply_ok(remove(edge()));
    group.apply_ok(create());
    assert_eq!(group.state.declared_gateway(&edge()), None);
}
