use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Result;

use super::ip::ip;
use super::packet_loss;

/// A cut from one host to another; what flows back is another cut.
pub type LinkCut = (usize, usize);

/// The cables between hosts. A cut is a neighbour entry that points to a hardware address which nobody has: packets leave
/// and vanish without a word, in one direction, and the kernel needs no packet filter for it.
#[derive(Clone, Debug)]
pub struct LabNetwork {
    slot: u8,
    namespaces: Vec<String>,
    addresses: Vec<Ipv4Addr>,
    /// Where clients are.
    bridge_address: Ipv4Addr,
    cuts: Arc<Mutex<PartitionState>>,
    /// Hosts to which packets get lost.
    lossy_hosts: Arc<Mutex<BTreeSet<usize>>>,
}

/// Who wants what cut. What one heals stays cut for the other.
#[derive(Debug, Default)]
struct PartitionState {
    managers: BTreeSet<LinkCut>,
    nodes: BTreeSet<LinkCut>,
    /// What the kernel was told; `None` before the first time.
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

    /// The hardware address of a host.
    pub fn mac(&self, host: usize) -> String {
        format!("02:6b:6a:{:02x}:00:{host:02x}", self.slot)
    }

    /// The hardware address that nobody has.
    fn blackhole_mac(&self) -> String {
        format!("02:6b:6a:{:02x}:ff:ff", self.slot)
    }

    /// Lets through everything but `cuts` and those of [`Self::set_nodes`].
    ///
    /// # Errors
    /// The kernel refuses; which part holds then is unknown.
    pub fn set_manager_cuts(&self, cuts: &BTreeSet<LinkCut>) -> Result<()> {
        self.update(|state| state.managers.clone_from(cuts))
    }

    /// Lets through everything but `cuts` and those of [`Self::set`].
    ///
    /// # Errors
    /// The kernel refuses; which part holds then is unknown.
    pub fn set_node_cuts(&self, cuts: &BTreeSet<LinkCut>) -> Result<()> {
        self.update(|state| state.nodes.clone_from(cuts))
    }

    fn update(&self, update: impl FnOnce(&mut PartitionState)) -> Result<()> {
        let mut state = self.cuts.lock().unwrap_or_else(PoisonError::into_inner);
        update(&mut state);
        let cuts = &state.managers | &state.nodes;
        // Unknown while it is being told, so that a failure is told anew.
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

    /// Lets everything through.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn heal(&self) -> Result<()> {
        self.set_manager_cuts(&BTreeSet::new())
    }

    /// Of 100 packets from other hosts to each of these, so many get lost; 0 ends it. What clients send always arrives.
    ///
    /// # Errors
    /// There is no `iptables`, or the kernel refuses.
    pub fn set_packet_loss(&self, hosts: &[usize], percent: u8) -> Result<()> {
        let mut lossy_hosts = self
            .lossy_hosts
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        for host in hosts {
            // Where nothing gets lost there is nothing to end, and perhaps no program that could.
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

    /// Whether packets can get lost here; tried on the first host.
    ///
    /// # Errors
    /// What is missing.
    pub fn probe_packet_loss(&self) -> Result<()> {
        let set = |percent| {
            packet_loss::set_packet_loss(&self.namespaces[0], self.bridge_address, percent)
        };
        set(1)?;
        set(0)
    }
}
