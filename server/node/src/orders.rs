//! Decides what to do with an order from a manager. It performs no I/O.

use krakend_domain::Digest;
use krakend_proto::node::Desired;
use krakend_proto::{FieldLengthError, digest_from};

use crate::runtime::EngineKind;
use crate::store::{LastGoodVersion, OrderId};

/// A manager's instruction on which version this node must serve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeOrder {
    pub id: OrderId,
    /// The version to serve, or `None` if the fleet has no version yet.
    pub version: Option<DesiredVersion>,
    /// The gateway is restarted if its current order has the same epoch and a generation below this one.
    pub restart_generation: u64,
    /// The engine to serve with, or `None` to keep the current one.
    pub engine: Option<EngineKind>,
}

/// Identifies the version that an order names, with the data needed to verify its download.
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

    /// Returns this order's epoch with its `restart_generation`. The applier records the pair once it has restarted the gateway for
    /// this order, so that it does not restart it twice.
    pub fn restart_id(&self) -> OrderId {
        OrderId {
            epoch: self.id.epoch,
            generation: self.restart_generation,
        }
    }
}

/// The node's state against which a new order is evaluated.
#[derive(Clone, Debug)]
pub struct ApplierState {
    /// The id of the newest order ever accepted.
    pub newest: OrderId,
    pub last_good: Option<LastGoodVersion>,
    /// Whether the gateway serves `last_good` right now.
    pub serving: bool,
    /// The order that the gateway refused last.
    pub refused: Option<OrderId>,
    /// The last completed restart. It is set even if that order could not be persisted as the last good one.
    pub restarted: Option<OrderId>,
    /// The engine that is currently running.
    pub engine: EngineKind,
}

/// The action that a node takes for an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OrderAction {
    /// Ignore the order, whichever manager sent it, because a newer one was already accepted.
    Ignore,
    /// Only record the order's id, because the fleet has no version yet.
    RecordOnly,
    /// Acknowledge the order, which is already being served.
    Acknowledge,
    /// Send the refusal again, because the gateway has already refused this order.
    RepeatRefusal,
    /// Keep serving the same document, and record it under the newer order.
    Renumber,
    /// Restart the gateway with the same document, and record it under the newer order.
    Restart,
    /// Download, check and serve the version.
    Apply,
    /// Download, check and serve the version, switching to the given engine.
    ChangeEngine(EngineKind),
}

/// Chooses the action for an order from an authenticated session.
pub fn decide(order: &NodeOrder, state: &ApplierState) -> OrderAction {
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

    fn state(newest: OrderId, digest: u8) -> ApplierState {
        let good = LastGoodVersion {
            epoch: newest.epoch,
            generation: newest.generation,
            number: 1,
            digest: Digest([digest; 32]),
            body_sha256: Digest([0; 32]),
            rendered: Digest([0; 32]),
            engine: None,
        };
        ApplierState {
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
            // Columns: order, node state, expected action.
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
            // The node was offline when the restart was ordered.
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
            // The node's settings did not allow the engine when this order first arrived.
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
