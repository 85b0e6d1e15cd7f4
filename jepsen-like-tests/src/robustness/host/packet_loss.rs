//! Injects random packet loss with the `statistic` match of `iptables`.

use std::net::Ipv4Addr;
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::ip::{find_system_binary, program};

/// Drops `percent` percent of a host's incoming packets, except those from `exempt`. 0 turns the loss off.
///
/// # Errors
/// `iptables` is missing, or the kernel rejects the rule.
pub fn set_packet_loss(namespace: &str, exempt: Ipv4Addr, percent: u8) -> Result<()> {
    iptables(namespace, "-F INPUT")?;
    if percent == 0 {
        return Ok(());
    }
    let probability = f32::from(percent) / 100.0;
    let rule = format!(
        "-A INPUT -i eth0 ! -s {exempt} -m statistic --mode random --probability {probability:.2} -j DROP"
    );
    iptables(namespace, &rule)
}

fn iptables(namespace: &str, arguments: &str) -> Result<()> {
    let iptables = find_system_binary("iptables")
        .context("there is no `iptables` program (package iptables)")?;
    let output = Command::new(program().context("there is no `ip` program")?)
        .args(["netns", "exec", namespace])
        .arg(iptables)
        // Wait for the lock, which some iptables versions share between all namespaces.
        .arg("-w")
        .args(arguments.split_whitespace())
        .output()
        .with_context(|| format!("start `iptables {arguments}`"))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("`iptables {arguments}`: {}", stderr.trim());
    }
    Ok(())
}
