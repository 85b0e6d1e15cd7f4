//! Prepares a `krakend-node` with the embedded gateway.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::Result;
use serde_json::json;

use crate::managers::ManagerGroup;
use crate::process::{ProcessSpec, loopback};

/// A node whose settings are written, and that is not started yet.
pub struct RealNode {
    pub spec: ProcessSpec,
    pub gateway: SocketAddr,
}

/// The settings that the real nodes of one fleet share.
pub struct RealNodeFactory<'a> {
    pub managers: &'a ManagerGroup,
    pub program: &'a Path,
    pub dir: &'a Path,
    pub join_token_file: PathBuf,
}

impl RealNodeFactory<'_> {
    /// Prepares a node that listens on three `ports`, and stores its data in the subdirectory `name`.
    pub fn prepare(&self, name: &str, ports: &[u16]) -> Result<RealNode> {
        let settings = json!({
            "name": name,
            "seed": self.managers.node_addresses(),
            "data_dir": self.dir.join(name),
            "join_token_file": self.join_token_file,
            "gateway": "embedded",
            "listen": loopback(ports[0]),
            "gossip_listen": loopback(ports[1]),
            "api_listen": loopback(ports[2]),
        });
        let file = self.dir.join(format!("{name}.yml"));
        std::fs::write(&file, settings.to_string())?;
        Ok(RealNode {
            spec: ProcessSpec {
                name: name.into(),
                program: self.program.into(),
                arguments: vec!["--settings".into(), file.display().to_string()],
                log: self.dir.join(format!("{name}.log")),
            },
            gateway: loopback(ports[0]),
        })
    }
}
