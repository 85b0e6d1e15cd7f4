//! Buffers standard input or output in a temporary file, for operations that need a real file.

use std::{
    fs::File,
    io::{self, IsTerminal, Seek, Write},
    os::fd::AsRawFd,
    path::PathBuf,
};

use anyhow::{Context, anyhow, bail};

#[cfg(target_os = "linux")]
const DESCRIPTOR_DIR: &str = "/proc/self/fd";
#[cfg(not(target_os = "linux"))]
const DESCRIPTOR_DIR: &str = "/dev/fd";

/// A container with a read-only root has no temporary directory.
#[cfg(target_os = "linux")]
fn memory_file() -> Option<File> {
    let descriptor = rustix::fs::memfd_create("stream", rustix::fs::MemfdFlags::CLOEXEC);
    descriptor.ok().map(File::from)
}

#[cfg(not(target_os = "linux"))]
fn memory_file() -> Option<File> {
    None
}

/// An anonymous temporary file, which disappears however the process exits.
pub struct StdioTempFile(File);

impl StdioTempFile {
    pub fn new() -> anyhow::Result<Self> {
        let dir = std::env::temp_dir();
        let file = tempfile::tempfile()
            .or_else(|error| memory_file().ok_or(error))
            .with_context(|| {
                format!(
                    "creating a temporary file in {} (set TMPDIR to use another directory)",
                    dir.display()
                )
            })?;
        Ok(Self(file))
    }

    /// Copies all of standard input into a temporary file.
    pub fn from_stdin() -> anyhow::Result<Self> {
        let mut temp_file = Self::new()?;
        io::copy(&mut io::stdin().lock(), &mut temp_file.0).context("reading standard input")?;
        temp_file.0.rewind()?;
        Ok(temp_file)
    }

    /// Creates a file for binary data that goes to standard output once it is complete. Fails if standard output is a terminal.
    pub fn for_stdout(description: &str) -> anyhow::Result<Self> {
        if io::stdout().is_terminal() {
            bail!("{description} is binary: redirect it with `> FILE`, or name a file");
        }
        Self::new()
    }

    pub fn file(&mut self) -> &mut File {
        &mut self.0
    }

    /// Returns a path to the file that is valid only in this process. On macOS, a file that is
    /// opened by it shares the position of this one.
    pub fn path(&self) -> PathBuf {
        format!("{DESCRIPTOR_DIR}/{}", self.0.as_raw_fd()).into()
    }

    /// Replaces the file's path in an error message with "standard input".
    pub fn replace_path_in(&self, error: &impl ToString) -> anyhow::Error {
        let path = self.path().display().to_string();
        anyhow!(error.to_string().replace(&path, "standard input"))
    }

    /// Copies the whole file to standard output. A closed pipe is an error too, because partial output is useless to the reader.
    pub fn copy_to_stdout(mut self) -> anyhow::Result<()> {
        krakend_settings::restrict_stdout_permissions();
        let mut out = io::stdout().lock();
        let copied = self
            .0
            .rewind()
            .and_then(|()| io::copy(&mut self.0, &mut out));
        copied
            .and_then(|_| out.flush())
            .context("writing to standard output: the output is incomplete")
    }
}
