//! Injects partitions and packet loss between lab hosts.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::Result;
use parking_lot::Mutex;

use super::ip::ip;
use super::packet_loss;

/// A blocked direction `(from, to)` between two hosts. The reverse direction is a separate cut.
pub type LinkCut = (usize, usize);

/// Controls the links between hosts. A cut is a neighbour entry that points to an unused MAC address. This silently drops packets
/// in one direction, without needing a packet filter.
#[derive(Clone, Debug)]
pub struct LabNetwork {
    slot: u8,
    namespaces: Vec<String>,
    addresses: Vec<Ipv4Addr>,
    /// The address that clients send from.
    bridge_address: Ipv4Addr,
    cuts: Arc<Mutex<PartitionState>>,
    /// The hosts that currently drop some incoming packets.
    lossy_hosts: Arc<Mutex<BTreeSet<usize>>>,
}

/// The cuts for manager faults and for node faults. They are tracked separately, so that healing one set leaves the other in
/// place.
#[derive(Debug, Default)]
struct PartitionState {
    managers: BTreeSet<LinkCut>,
    nodes: BTreeSet<LinkCut>,
    /// The cuts currently applied in the kernel, or `None` if unknown, as at the start.
    applied: Option<BTreeSet<LinkCut>>,
}

impl LabNetwork {
    pub(super) fn new(
        slot: u8,
        namespaces: Vec<String>,
        addresses: Vec<Ipv4Addr>,
        bridge_address: Ipv4Addr,
    ) -> Self {
        Self {
            slot,
            namespaces,
            addresses,
            bridge_address,
            cuts: Arc::default(),
            lossy_hosts: Arc::default(),
        }
    }

    /// The MAC address of a host.
    pub fn mac(&self, host: usize) -> String {
        format!("02:6b:6a:{:02x}:00:{host:02x}", self.slot)
    }

    /// A MAC address that no host has.
    fn blackhole_mac(&self) -> String {
        format!("02:6b:6a:{:02x}:ff:ff", self.slot)
    }

    /// Replaces the cuts for manager faults. Those of [`Self::set_node_cuts`] remain.
    ///
    /// # Errors
    /// The kernel rejects a change. The cuts may then be partly applied.
    pub fn set_manager_cuts(&self, cuts: &BTreeSet<LinkCut>) -> Result<()> {
        self.update(|state| state.managers.clone_from(cuts))
    }

    /// Replaces the cuts for node faults. Those of [`Self::set_manager_cuts`] remain.
    ///
    /// # Errors
    /// The kernel rejects a change. The cuts may then be partly applied.
    pub fn set_node_cuts(&self, cuts: &BTreeSet<LinkCut>) -> Result<()> {
        self.update(|state| state.nodes.clone_from(cuts))
    }

    fn update(&self, update: impl FnOnce(&mut PartitionState)) -> Result<()> {
        let mut state = self.cuts.lock();
        update(&mut state);
        let cuts = &state.managers | &state.nodes;
        // Mark the kernel state as unknown during the update, so that all entries are rewritten after a failure.
        let applied = state.applied.take();
        self.apply_cuts(&cuts, applied.as_ref())?;
        state.applied = Some(cuts);
        Ok(())
    }

    fn apply_cuts(
        &self,
        cuts: &BTreeSet<LinkCut>,
        applied: Option<&BTreeSet<LinkCut>>,
    ) -> Result<()> {
        for (from, namespace) in self.namespaces.iter().enumerate() {
            for (to, address) in self.addresses.iter().enumerate() {
                let cut = (from, to);
                let is_unchanged =
                    applied.is_some_and(|applied| applied.contains(&cut) == cuts.contains(&cut));
                if from == to || is_unchanged {
                    continue;
                }
                let mac = if cuts.contains(&cut) {
                    self.blackhole_mac()
                } else {
                    self.mac(to)
                };
                ip(&format!(
                    "-n {namespace} neigh replace {address} lladdr {mac} dev eth0 nud permanent"
                ))?;
            }
        }
        Ok(())
    }

    /// Removes all cuts for manager faults.
    ///
    /// # Errors
    /// The kernel rejects a change.
    pub fn heal(&self) -> Result<()> {
        self.set_manager_cuts(&BTreeSet::new())
    }

    /// Drops `percent` percent of the packets from other hosts to each of `hosts`. 0 turns the loss off. Client packets are never
    /// dropped.
    ///
    /// # Errors
    /// `iptables` is missing, or the kernel rejects the rule.
    pub fn set_packet_loss(&self, hosts: &[usize], percent: u8) -> Result<()> {
        let mut lossy_hosts = self.lossy_hosts.lock();
        for host in hosts {
            // A host without packet loss has no rule to remove, and `iptables` may not even be installed.
            if percent == 0 && !lossy_hosts.remove(host) {
                continue;
            }
            packet_loss::set_packet_loss(&self.namespaces[*host], self.bridge_address, percent)?;
            if percent > 0 {
                lossy_hosts.insert(*host);
            }
        }
        Ok(())
    }

    /// Checks that packet loss can be injected, by trying it on the first host.
    ///
    /// # Errors
    /// `iptables` or the kernel support is missing.
    pub fn probe_packet_loss(&self) -> Result<()> {
        let set = |percent| {
            packet_loss::set_packet_loss(&self.namespaces[0], self.bridge_address, percent)
        };
        set(1)?;
        set(0)
    }
}
