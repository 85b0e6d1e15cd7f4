//! Maintains the orders: the instructions that assign a version and a gateway to each node. Every change of an order, including a
//! rollback, gets a new generation number.

use std::collections::{BTreeMap, BTreeSet};

use super::{ApplyTransaction, ClusterState};
use crate::rollout::FleetVersionAssignments;
use crate::{
    ApplyRule, BatchMember, FleetName, GatewayKind, NodeAssignment, NodeId, NodeRecord, Rollout,
    RolloutChange, VersionStatus,
};

impl ClusterState {
    /// The version and gateway that the node should serve: its individual assignment if it has one, otherwise the fleet's.
    pub fn order(&self, node: &NodeRecord) -> NodeAssignment {
        let own = self.own_order(node);
        own.unwrap_or_else(|| self.base_order(&node.fleet))
    }

    pub(crate) fn own_order(&self, node: &NodeRecord) -> Option<NodeAssignment> {
        self.orders.get(&node.fleet)?.nodes.get(&node.id).copied()
    }

    /// The generation of the fleet's last publication or order. It changes with everything that any of its nodes must act on.
    pub fn newest_generation(&self, fleet: &FleetName) -> u64 {
        let published = self.fleets.get(fleet).map_or(0, |fleet| fleet.generation);
        let Some(orders) = self.orders.get(fleet) else {
            return published;
        };
        let own = orders.nodes.values().map(|order| order.generation);
        own.fold(published.max(orders.base.generation), u64::max)
    }

    /// The version and gateway assigned to every node of the fleet that has no individual assignment.
    pub fn base_order(&self, fleet: &FleetName) -> NodeAssignment {
        match (self.orders.get(fleet), self.fleets.get(fleet)) {
            (Some(orders), _) => orders.base,
            (None, Some(fleet)) => NodeAssignment {
                version: fleet.newest,
                generation: fleet.generation,
                ..NodeAssignment::default()
            },
            (None, None) => NodeAssignment::default(),
        }
    }
}

impl ApplyTransaction<'_> {
    /// Modifies which versions a fleet's nodes are assigned, passing a new generation to `change`. From then on the assignments
    /// are stored explicitly, and no longer follow the newest version automatically.
    pub(super) fn change_orders(
        &mut self,
        fleet: &FleetName,
        change: impl FnOnce(&mut FleetVersionAssignments, u64),
    ) -> u64 {
        let base = self.state.base_order(fleet);
        self.state.meta.generation += 1;
        let generation = self.state.meta.generation;
        let orders = self.state.orders.get_or_insert_with(fleet.clone(), || {
            let nodes = Default::default();
            FleetVersionAssignments { base, nodes }
        });
        change(orders, generation);
        generation
    }

    /// Removes the individual version assignment of a node whose record is being deleted. Raises the generation of the fleet-wide
    /// assignment if needed, so that a returning node does not ignore it as outdated.
    pub(super) fn remove_own_order(&mut self, node: &NodeRecord) {
        let Some(own) = self.state.own_order(node) else {
            return;
        };
        self.change_orders(&node.fleet, |orders, generation| {
            orders.nodes.remove(&node.id);
            if own.generation > orders.base.generation {
                orders.base.generation = generation;
            }
        });
    }

    /// Orders all nodes of the fleet to serve `version` at once.
    pub(super) fn order_all(&mut self, fleet: &FleetName, version: u64) {
        let gateways = self.individual_gateways(fleet);
        self.change_orders(fleet, |orders, generation| {
            orders.base.version = version;
            orders.base.generation = generation;
            orders.base.restart = false;
            orders.nodes.clear();
            retain_gateways(orders, gateways);
        });
    }

    /// The gateways that single nodes were ordered back to, in a fleet that has none of its own. An order without a gateway leaves
    /// a node on its current one, so later orders must repeat these.
    fn individual_gateways(&self, fleet: &FleetName) -> BTreeMap<NodeId, GatewayKind> {
        let orders = self.state.orders.get(fleet).filter(|it| {
            it.base.gateway.is_none() && self.state.has_rule(ApplyRule::RolloutMembership)
        });
        let own = orders.into_iter().flat_map(|it| &it.nodes);
        own.filter_map(|(id, order)| Some((*id, order.gateway?)))
            .collect()
    }

    /// Instructs these nodes to apply the rollout's change, and returns the generation of that instruction.
    pub(super) fn order_switch(&mut self, rollout: &Rollout, nodes: &[NodeId]) -> u64 {
        for id in nodes {
            // Clear the node's refusal from an earlier attempt, so that it is not mistaken for a refusal of this rollout.
            let has_refused = self.state.node(*id).is_some_and(|it| it.refusal.is_some());
            if has_refused && let Ok(mut node) = self.node_mut(*id) {
                node.refusal = None;
            }
        }
        let gateways = self.individual_gateways(&rollout.fleet);
        self.change_orders(&rollout.fleet, |orders, generation| {
            let order = NodeAssignment {
                version: rollout.version,
                generation,
                restart: rollout.change == RolloutChange::Restart,
                gateway: match rollout.change {
                    RolloutChange::Gateway(kind) => Some(kind),
                    _ => orders.base.gateway,
                },
            };
            orders.nodes.extend(nodes.iter().map(|id| (*id, order)));
            retain_gateways(orders, gateways);
        })
    }

    /// Orders the members that match `is_selected` back to the version and gateway that they had before the rollout.
    pub(super) fn order_rollback(
        &mut self,
        rollout: &Rollout,
        is_selected: impl Fn(&BatchMember) -> bool,
    ) {
        let members = rollout.batches.iter().flat_map(|it| &it.members);
        let affected = members.filter(|it| (it.ordered.is_some() || it.carried) && is_selected(it));
        let affected: Vec<_> = affected.map(|it| it.id).collect();
        if affected.is_empty() {
            return;
        }
        let gateways = self.individual_gateways(&rollout.fleet);
        self.change_orders(&rollout.fleet, |orders, generation| {
            let order = NodeAssignment {
                version: rollout.from,
                generation,
                restart: false,
                gateway: match rollout.change {
                    RolloutChange::Gateway(kind) => Some(kind.other()),
                    _ => orders.base.gateway,
                },
            };
            orders.nodes.extend(affected.iter().map(|id| (*id, order)));
            retain_gateways(orders, gateways);
        });
    }

    /// Assigns the rollout's change to the whole fleet, or reverts it if `is_rollback` is set. Nodes whose individual assignment
    /// already matches retain it, so that they do not apply the change again.
    pub(super) fn order_fleet(&mut self, rollout: &Rollout, is_rollback: bool) {
        let fleet = &rollout.fleet;
        let gateway = match rollout.change {
            RolloutChange::Gateway(kind) => Some(if is_rollback { kind.other() } else { kind }),
            _ => None,
        };
        if let Some(gateway) = gateway {
            self.state.fleet_gateways.insert(fleet.clone(), gateway);
        }
        if rollout.change == RolloutChange::Version {
            let status = if is_rollback {
                VersionStatus::RolledBack
            } else {
                VersionStatus::Served
            };
            self.set_version_status(fleet, rollout.version, status);
        }
        let registered = self.state.nodes.clone();
        // Nodes that missed a restart rollout, such as unreachable ones, would keep their old secrets. So the fleet-wide
        // assignment requests a restart too.
        let is_restart = rollout.change == RolloutChange::Restart
            && !is_rollback
            && self.state.has_rule(ApplyRule::RolloutMembership);
        let ordered = rollout.batches.iter().flat_map(|it| &it.members);
        let ordered = ordered.filter(|it| it.ordered.is_some());
        let ordered: BTreeSet<_> = ordered.map(|it| it.id).collect();
        let mut gateways = self.individual_gateways(fleet);
        gateways.retain(|id, _| gateway.is_none() && registered.contains_key(id));
        self.change_orders(fleet, |orders, generation| {
            let base = &mut orders.base;
            let version = if is_rollback {
                rollout.from
            } else {
                rollout.version
            };
            base.restart = is_restart || (base.restart && base.version == version);
            base.version = version;
            base.generation = generation;
            base.gateway = gateway.or(base.gateway);
            let own = std::mem::take(&mut orders.nodes).into_iter();
            let matching = own.filter(|(id, order)| {
                order.version == base.version
                    && (order.gateway == base.gateway || gateways.contains_key(id))
                    && registered.contains_key(id)
                    && (!is_restart || ordered.contains(id))
            });
            orders.nodes = matching.collect();
            retain_gateways(orders, gateways);
        });
    }
}

fn retain_gateways(orders: &mut FleetVersionAssignments, gateways: BTreeMap<NodeId, GatewayKind>) {
    for (id, gateway) in gateways {
        let order = orders.nodes.entry(id).or_insert(orders.base);
        order.gateway.get_or_insert(gateway);
    }
}
