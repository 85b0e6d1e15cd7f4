//! Tests that the wording of stored texts depends on the feature level.

use super::{
    alarm_events::{register_manager, remove_manager},
    *,
};

fn texts_at_level(level: u32) -> [String; 4] {
    let mut group = TestCluster::forming();
    group.raise_level(level);
    group.join(1).expect("a seat");
    group.apply_ok(register_manager());
    group.apply_ok(Command::CreateToken(TokenRecord {
        name: "maria".into(),
        ..token(40)
    }));
    let drain = |draining| Command::DrainNode {
        node_id: id(1),
        draining,
        by: "maria".into(),
    };
    group.apply_ok(drain(true));
    let node = group.state.node(id(1)).expect("a node").name.clone();
    let one = group.state.format_node_count(1);
    let mut message_of = |command| {
        group.apply_ok(command);
        let event = group.state.events().next().expect("an event");
        event.message.replace(&node, "NODE")
    };
    [
        message_of(drain(false)),
        message_of(remove_manager("maria")),
        message_of(remove_manager("silent for 9 s")),
        one,
    ]
}

#[test]
fn a_group_stores_the_released_texts_until_its_level_is_raised() {
    let silent = "manager-4 was removed: silent for 9 s";
    assert_eq!(
        texts_at_level(10),
        [
            "maria let NODE take traffic again",
            "manager-4 was removed: maria",
            silent,
            "1 node(s)"
        ]
    );
    assert_eq!(
        texts_at_level(11),
        [
            "maria undrained NODE",
            "maria removed manager-4",
            silent,
            "1 node"
        ]
    );
}
