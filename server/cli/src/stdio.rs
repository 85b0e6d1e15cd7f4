//! What comes on standard input or goes to standard output, where the work on it takes a file.

use std::{
    fs::File,
    io::{self, IsTerminal, Seek, Write},
    os::fd::AsRawFd,
    path::PathBuf,
};

use anyhow::{Context, anyhow, bail};

/// A file without a name, which ends with this process however that ends.
pub struct StdioTempFile(File);

impl StdioTempFile {
    fn new() -> anyhow::Result<Self> {
        let dir = std::env::temp_dir();
        // A container with a read-only root has no temporary directory.
        let in_memory = |error| {
            rustix::fs::memfd_create("stream", rustix::fs::MemfdFlags::CLOEXEC)
                .map(File::from)
                .or(Err(error))
        };
        let file = tempfile::tempfile().or_else(in_memory).with_context(|| {
            format!(
                "creating a temporary file in {} (set TMPDIR to use another directory)",
                dir.display()
            )
        })?;
        Ok(Self(file))
    }

    /// Everything that comes on standard input.
    pub fn from_stdin() -> anyhow::Result<Self> {
        let mut temp_file = Self::new()?;
        io::copy(&mut io::stdin().lock(), &mut temp_file.0).context("reading standard input")?;
        Ok(temp_file)
    }

    /// For what is given to standard output once it is whole.
    pub fn for_stdout(description: &str) -> anyhow::Result<Self> {
        if io::stdout().is_terminal() {
            bail!("{description} is binary: redirect it with `> FILE`, or name a file");
        }
        Self::new()
    }

    pub fn file(&mut self) -> &mut File {
        &mut self.0
    }

    /// Leads to it in this process.
    pub fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }

    /// An error that speaks of it, in words for people.
    pub fn replace_path_in(&self, error: &impl ToString) -> anyhow::Error {
        let path = self.path().display().to_string();
        anyhow!(error.to_string().replace(&path, "standard input"))
    }

    /// Writes all of it to standard output. A reader that goes before the end has nothing, so that is an error, too.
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
