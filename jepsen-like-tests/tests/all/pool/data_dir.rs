//! Inspects, copies and corrupts the nodes' data directories.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::NodePool;

impl NodePool {
    /// Returns the node's data directory.
    pub fn data_dir(&self, index: usize) -> PathBuf {
        self.nodes[index].dir.join("data")
    }

    /// Copies the data directory of the running node `from` to the node `to`.
    pub fn clone_data(&self, from: usize, to: usize) -> Result<()> {
        copy_dir(&self.data_dir(from), &self.data_dir(to))
    }

    /// Returns the path of the version that the node stored last. It also retains the previous one.
    pub fn stored_version(&self, index: usize) -> Result<PathBuf> {
        let mut files = Vec::new();
        for entry in std::fs::read_dir(self.data_dir(index).join("versions"))? {
            let entry = entry?;
            files.push((entry.metadata()?.modified()?, entry.path()));
        }
        let (_, newest) = files.into_iter().max().context("no version is stored")?;
        Ok(newest)
    }

    /// Flips a bit in the middle of one of the node's data files. The node must be stopped.
    pub fn corrupt_file(&self, index: usize, file: &str) -> Result<()> {
        let path = self.nodes[index].dir.join("data").join(file);
        let mut bytes = std::fs::read(&path)?;
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(path, bytes).context("damage a file")
    }
}

pub fn copy_dir(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        match entry.file_type()? {
            kind if kind.is_dir() => copy_dir(&entry.path(), &target)?,
            // The source node is running, so a file that it is rewriting may have disappeared.
            kind if kind.is_file() => match std::fs::copy(entry.path(), target) {
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                    return Err(error.into());
                }
                _ => {}
            },
            _ => {}
        }
    }
    Ok(())
}
