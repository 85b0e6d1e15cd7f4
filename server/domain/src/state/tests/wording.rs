//! Stored texts follow the feature level.

use super::{
    troubles::{register_manager, remove_manager},
    *,
};

fn stored_at(level: u32) -> [String; 4] {
    let mut group = Group::forming();
    group.raise(level);
    group.join(1).expect("a seat");
    group.done(register_manager());
    group.done(Command::CreateToken(TokenRecord {
        name: "maria".into(),
        ..token(40)
    }));
    let drain = |draining| Command::DrainNode {
        node_id: id(1),
        draining,
        by: "maria".into(),
    };
    group.done(drain(true));
    let node = group.state.node(id(1)).expect("a node").name.clone();
    let one = group.state.nodes_worded(1);
    let mut told = |command| {
        group.done(command);
        let event = group.state.events().next().expect("an event");
        event.message.replace(&node, "NODE")
    };
    [
        told(drain(false)),
        told(remove_manager("maria")),
        told(remove_manager("silent for 9 s")),
        one,
    ]
}

#[test]
fn a_group_stores_the_released_texts_until_its_level_is_raised() {
    let silent = "manager-4 was removed: silent for 9 s";
    assert_eq!(
        stored_at(10),
        [
            "maria let NODE take traffic again",
            "manager-4 was removed: maria",
            silent,
            "1 node(s)"
        ]
    );
    assert_eq!(
        stored_at(11),
        [
            "maria undrained NODE",
            "maria removed manager-4",
            silent,
            "1 node"
        ]
    );
}
