//! Whether an order from a manager is obeyed. Pure.

use krakend_domain::Digest;
use krakend_proto::node::Desired;
use krakend_proto::{FieldLengthError, digest_from};

use crate::runtime::EngineKind;
use crate::store::{LastGoodVersion, OrderId};

/// An order: which version this node shall serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeOrder {
    pub id: OrderId,
    /// `None`: the fleet has no version yet.
    pub version: Option<DesiredVersion>,
    /// A gateway whose order is of this epoch and a lower generation is restarted.
    pub restart_generation: u64,
    /// `None`: the one that runs.
    pub engine: Option<EngineKind>,
}

/// A version to serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DesiredVersion {
    pub number: u64,
    pub digest: Digest,
    pub body_sha256: Digest,
    pub size_bytes: u64,
}

impl NodeOrder {
    pub fn from_wire(desired: &Desired) -> Result<Self, FieldLengthError> {
        let version = match desired.number {
            0 => None,
            number => Some(DesiredVersion {
                number,
                digest: digest_from("digest", &desired.digest)?,
                body_sha256: digest_from("body_sha256", &desired.body_sha256)?,
                size_bytes: desired.size_bytes,
            }),
        };
        let id = OrderId {
            epoch: desired.epoch,
            generation: desired.generation,
        };
        Ok(Self {
            id,
            version,
            restart_generation: desired.restart_generation,
            engine: EngineKind::from_name(&desired.gateway_kind),
        })
    }

    /// Names the restart that it asks for.
    pub fn restart_id(&self) -> OrderId {
        OrderId {
            epoch: self.id.epoch,
            generation: self.restart_generation,
        }
    }
}

/// What the node is at when an order comes.
#[derive(Clone, Debug)]
pub struct OrderState {
    /// The highest order ever taken.
    pub newest: OrderId,
    pub last_good: Option<LastGoodVersion>,
    /// Whether the gateway serves `last_good` right now.
    pub serving: bool,
    /// The order that the gateway refused last.
    pub refused: Option<OrderId>,
    /// The restart that was done last, also where its order could not be stored as the last good one.
    pub restarted: Option<OrderId>,
    /// The one that runs.
    pub engine: EngineKind,
}

/// What to do about an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OrderAction {
    /// An older one, whoever sent it.
    Ignore,
    /// Nothing to serve yet.
    RecordOnly,
    /// It serves already.
    Acknowledge,
    /// The gateway refused exactly this one.
    RepeatRefusal,
    /// The same document under a newer order.
    Renumber,
    /// The same document under a newer order, in a gateway that is started anew.
    Restart,
    /// Download, check, serve.
    Apply,
    /// The same with the other engine.
    ChangeEngine(EngineKind),
}

/// Decides about an order from an authenticated session.
pub fn decide(order: &NodeOrder, state: &OrderState) -> OrderAction {
    if order.id < state.newest {
        return OrderAction::Ignore;
    }
    let Some(version) = &order.version else {
        return OrderAction::RecordOnly;
    };
    if state.refused == Some(order.id) {
        return OrderAction::RepeatRefusal;
    }
    if let Some(engine) = order.engine.filter(|it| *it != state.engine) {
        return OrderAction::ChangeEngine(engine);
    }
    match &state.last_good {
        Some(good) if good.digest == version.digest && state.serving => {
            let is_restart_due =
                good.epoch == order.id.epoch && good.generation < order.restart_generation;
            if good.order_id() == order.id {
                OrderAction::Acknowledge
            } else if is_restart_due && state.restarted != Some(order.restart_id()) {
                OrderAction::Restart
            } else {
                OrderAction::Renumber
            }
        }
        _ => OrderAction::Apply,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(epoch: u64, generation: u64) -> OrderId {
        OrderId { epoch, generation }
    }

    fn order(id: OrderId, digest: u8) -> NodeOrder {
        let version = DesiredVersion {
            number: 1,
            digest: Digest([digest; 32]),
            body_sha256: Digest([0; 32]),
            size_bytes: 2,
        };
        let version = (digest > 0).then_some(version);
        NodeOrder {
            id,
            version,
            restart_generation: 0,
            engine: None,
        }
    }

    fn state(newest: OrderId, digest: u8) -> OrderState {
        let good = LastGoodVersion {
            epoch: newest.epoch,
            generation: newest.generation,
            number: 1,
            digest: Digest([digest; 32]),
            body_sha256: Digest([0; 32]),
            rendered: Digest([0; 32]),
            engine: None,
        };
        OrderState {
            newest,
            last_good: (digest > 0).then_some(good),
            serving: digest > 0,
            refused: None,
            restarted: None,
            engine: EngineKind::Embedded,
        }
    }

    #[test]
    fn a_node_obeys_only_newer_orders() {
        use OrderAction::*;
        let table = [
            // order, standing, decision
            (order(id(1, 5), 7), state(id(1, 4), 6), Apply),
            (order(id(1, 3), 7), state(id(1, 4), 6), Ignore),
            (order(id(1, 9), 7), state(id(2, 1), 6), Ignore),
            (order(id(2, 1), 7), state(id(1, 9), 6), Apply),
            (order(id(1, 4), 6), state(id(1, 4), 6), Acknowledge),
            (order(id(1, 5), 6), state(id(1, 4), 6), Renumber),
            (order(id(1, 1), 7), state(id(0, 0), 0), Apply),
            (order(id(1, 0), 0), state(id(0, 0), 0), RecordOnly),
        ];
        for (order, state, expected) in table {
            assert_eq!(decide(&order, &state), expected, "{order:?} {state:?}");
        }
    }

    #[test]
    fn a_gateway_is_restarted_once_for_each_restart_generation_of_its_epoch() {
        use OrderAction::*;
        let restarting = |id, digest| NodeOrder {
            restart_generation: 5,
            ..order(id, digest)
        };
        let table = [
            (restarting(id(1, 5), 6), state(id(1, 4), 6), Restart),
            // It was away when the restart was ordered.
            (restarting(id(1, 8), 6), state(id(1, 4), 6), Restart),
            (restarting(id(1, 5), 6), state(id(1, 5), 6), Acknowledge),
            (restarting(id(1, 8), 6), state(id(1, 5), 6), Renumber),
            (restarting(id(2, 5), 6), state(id(1, 4), 6), Renumber),
            (restarting(id(1, 5), 7), state(id(1, 4), 6), Apply),
        ];
        for (order, state, expected) in table {
            let decided = decide(&order, &state);
            assert_eq!(decided, expected, "{order:?} {state:?}");
        }
        let mut unstored = state(id(1, 4), 6);
        unstored.restarted = Some(id(1, 5));
        assert_eq!(decide(&restarting(id(1, 5), 6), &unstored), Renumber);
    }

    #[test]
    fn the_engine_changes_only_where_another_one_runs() {
        let with_engine = |engine, id| NodeOrder {
            engine: Some(engine),
            ..order(id, 6)
        };
        let (other, same) = (EngineKind::Krakend, EngineKind::Embedded);
        let mut state = state(id(1, 4), 6);
        for (order, expected) in [
            (
                with_engine(other, id(1, 5)),
                OrderAction::ChangeEngine(other),
            ),
            // Its settings did not allow it when the order first came.
            (
                with_engine(other, id(1, 4)),
                OrderAction::ChangeEngine(other),
            ),
            (with_engine(other, id(1, 3)), OrderAction::Ignore),
            (with_engine(same, id(1, 5)), OrderAction::Renumber),
        ] {
            assert_eq!(decide(&order, &state), expected, "{order:?}");
        }
        state.refused = Some(id(1, 5));
        let repeated = decide(&with_engine(other, id(1, 5)), &state);
        assert_eq!(repeated, OrderAction::RepeatRefusal);
    }

    #[test]
    fn a_refused_order_is_not_tried_again_but_the_next_is() {
        let mut state = state(id(1, 5), 6);
        state.refused = Some(id(1, 5));
        assert_eq!(
            decide(&order(id(1, 5), 7), &state),
            OrderAction::RepeatRefusal
        );
        assert_eq!(decide(&order(id(1, 6), 7), &state), OrderAction::Apply);
    }

    #[test]
    fn an_order_taken_before_a_crash_is_carried_out_after_it() {
        let mut state = state(id(1, 5), 6);
        state.newest = id(1, 6);
        assert_eq!(decide(&order(id(1, 6), 7), &state), OrderAction::Apply);
        state.serving = false;
        assert_eq!(decide(&order(id(1, 6), 6), &state), OrderAction::Apply);
    }
}
