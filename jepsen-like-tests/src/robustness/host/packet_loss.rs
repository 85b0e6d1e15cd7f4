//! Packets that get lost by chance: `iptables` with its match `statistic`.

use std::net::Ipv4Addr;
use std::process::Command;

use anyhow::{Context, Result, bail};

use super::ip::{find_system_binary, program};

/// Of 100 packets that come to a host, so many are lost; 0 ends it. Those from `spared` always arrive.
///
/// # Errors
/// There is no `iptables`, or the kernel refuses.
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
        // Some versions have one lock for all namespaces.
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
