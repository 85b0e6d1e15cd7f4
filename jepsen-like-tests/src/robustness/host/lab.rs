//! Creates and removes the network namespaces and the bridge of a run.

use std::fs::File;
use std::net::Ipv4Addr;

use anyhow::{Context, Result, anyhow};

use super::cleanup::{self, NAME_PREFIX};
use super::ip::{ip, program};
use super::network::LabNetwork;
use super::wall_clock;

/// The reason why the lab could not be set up.
#[derive(Debug)]
pub enum LabSetupError {
    /// This machine does not allow network namespaces, so the run is reported as skipped.
    NotPermitted(String),
    /// Setup failed unexpectedly.
    Failed(anyhow::Error),
}

/// Network namespaces connected by a bridge. Dropping the lab removes them and kills their processes.
#[derive(Debug)]
pub struct NetworkLab {
    slot: u8,
    hosts: usize,
}

impl NetworkLab {
    /// Creates `hosts` hosts, after removing any labs whose owners have died.
    ///
    /// # Errors
    /// [`LabSetupError::NotPermitted`] without root, `ip` or namespace support.
    pub fn new(hosts: usize) -> Result<Self, LabSetupError> {
        if program().is_none() {
            let reason = "there is no `ip` program (package iproute2)";
            return Err(LabSetupError::NotPermitted(reason.into()));
        }
        // Hold a file lock, so that a concurrent run does not mistake a half-built lab for an abandoned one.
        let lock = std::env::temp_dir().join("krakend-jepsen.lock");
        let lock = File::create(&lock)
            .with_context(|| format!("open {}", lock.display()))
            .and_then(|file| file.lock().map(|()| file).map_err(Into::into))
            .map_err(LabSetupError::Failed)?;
        cleanup::unmount_abandoned_disks();
        for slot in cleanup::remove_abandoned_labs() {
            eprintln!("removed the hosts {NAME_PREFIX}{slot}* of an earlier run that died");
        }
        let lab = Self {
            slot: claim_slot()?,
            hosts,
        };
        lab.build().map_err(LabSetupError::Failed)?;
        drop(lock);
        Ok(lab)
    }

    fn build(&self) -> Result<()> {
        let bridge = self.bridge();
        ip(&format!(
            "link set dev {bridge} alias {}",
            cleanup::owner_tag()
        ))?;
        ip(&format!(
            "addr add {}/24 dev {bridge}",
            self.bridge_address()
        ))?;
        ip(&format!("link set {bridge} up"))?;
        for host in 0..self.hosts {
            self.add_host(host)?;
        }
        let network = self.network();
        network.heal()?;
        let bridge_mac = std::fs::read_to_string(format!("/sys/class/net/{bridge}/address"))?;
        for host in 0..self.hosts {
            // Use static neighbour entries, because ARP on a busy machine would be an unplanned source of faults.
            let (name, mac) = (self.namespace(host), network.mac(host));
            ip(&format!(
                "neigh replace {} lladdr {mac} dev {bridge} nud permanent",
                self.address(host)
            ))?;
            ip(&format!(
                "-n {name} neigh replace {} lladdr {} dev eth0 nud permanent",
                self.bridge_address(),
                bridge_mac.trim()
            ))?;
        }
        Ok(())
    }

    fn add_host(&self, host: usize) -> Result<()> {
        let (name, veth) = (
            self.namespace(host),
            format!("{NAME_PREFIX}{}v{host}", self.slot),
        );
        ip(&format!("netns add {name}"))?;
        ip(&format!(
            "link add {veth} type veth peer name eth0 address {} netns {name}",
            self.network().mac(host)
        ))?;
        ip(&format!("link set {veth} master {} up", self.bridge()))?;
        ip(&format!(
            "-n {name} addr add {}/24 dev eth0",
            self.address(host)
        ))?;
        ip(&format!("-n {name} link set lo up"))?;
        ip(&format!("-n {name} link set eth0 up")).map(drop)
    }

    fn bridge(&self) -> String {
        format!("{NAME_PREFIX}{}b", self.slot)
    }

    /// The namespace of a host.
    pub fn namespace(&self, host: usize) -> String {
        format!("{NAME_PREFIX}{}h{host}", self.slot)
    }

    /// A host's address, in the block that is set aside for tests of network devices (RFC 2544).
    pub fn address(&self, host: usize) -> Ipv4Addr {
        Ipv4Addr::new(198, 18, self.slot, u8::try_from(host + 1).unwrap_or(253))
    }

    /// The address that clients send from. It is on the bridge itself, so partitions do not affect them.
    pub fn bridge_address(&self) -> Ipv4Addr {
        Ipv4Addr::new(198, 18, self.slot, 254)
    }

    /// Returns a handle that controls the links between the hosts.
    pub fn network(&self) -> LabNetwork {
        let names = (0..self.hosts).map(|host| self.namespace(host)).collect();
        let addresses = (0..self.hosts).map(|host| self.address(host)).collect();
        LabNetwork::new(self.slot, names, addresses, self.bridge_address())
    }
}

impl Drop for NetworkLab {
    fn drop(&mut self) {
        cleanup::remove_lab(self.slot);
        wall_clock::remove_stale_shm();
    }
}

/// Claims the first free slot by creating its bridge.
fn claim_slot() -> Result<u8, LabSetupError> {
    let mut last_error = anyhow!("no slot was tried");
    for slot in 0..=u8::MAX {
        match ip(&format!("link add {NAME_PREFIX}{slot}b type bridge")) {
            Ok(_) => match ip(&format!("netns add {NAME_PREFIX}{slot}hx")) {
                Ok(_) => {
                    let _ = ip(&format!("netns del {NAME_PREFIX}{slot}hx"));
                    return Ok(slot);
                }
                Err(error) => {
                    cleanup::remove_lab(slot);
                    return Err(LabSetupError::NotPermitted(format!("{error:#}")));
                }
            },
            Err(error) => {
                let text = format!("{error:#}");
                if text.contains("not permitted") || text.contains("not supported") {
                    return Err(LabSetupError::NotPermitted(text));
                }
                last_error = error;
            }
        }
    }
    Err(LabSetupError::Failed(
        last_error.context("every slot for hosts is taken"),
    ))
}
