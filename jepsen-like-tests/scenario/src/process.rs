//! Runs a binary under test in its own process group, logs its output to a file, and kills it on drop.

use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use nix::sys::signal::{Signal, kill, killpg};
use nix::unistd::Pid;
use tokio::process::{Child, Command};

/// A running or exited child process. Dropping it kills its whole process group.
#[derive(Debug)]
pub struct ChildProcess {
    name: String,
    log: PathBuf,
    child: Child,
    pid: Pid,
    exit_status: Option<ExitStatus>,
    /// Its own process group, and those from before restarts, which may still contain orphaned children.
    groups: Vec<ProcessGroupGuard>,
}

/// Kills a process group when dropped, and also when this process dies, as a test does on Ctrl-C.
#[derive(Debug)]
struct ProcessGroupGuard {
    id: Pid,
    /// A member of the group that waits for the end of its input. It also keeps the id from being reused.
    _watcher: Child,
}

impl ProcessGroupGuard {
    fn new(id: Pid) -> Result<Self> {
        let watcher = Command::new("/bin/sh")
            .args(["-c", "trap '' HUP TERM; read -r line; kill -KILL 0"])
            .process_group(id.as_raw())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .context("start the watcher of a process group")?;
        Ok(Self {
            id,
            _watcher: watcher,
        })
    }
}

impl Drop for ProcessGroupGuard {
    fn drop(&mut self) {
        // Kill the whole group, because a killed node leaves its gateway behind.
        let _ = killpg(self.id, Signal::SIGKILL);
    }
}

/// Retries on `ETXTBSY`. A binary that was just written can be busy briefly if another thread forked meanwhile, because that
/// child holds the file open until it calls `exec`.
fn spawn(command: &mut Command) -> std::io::Result<Child> {
    let mut retries_left = 100;
    loop {
        match command.spawn() {
            Err(error)
                if error.kind() == std::io::ErrorKind::ExecutableFileBusy && retries_left > 0 =>
            {
                retries_left -= 1;
                std::thread::sleep(Duration::from_millis(10));
            }
            spawned => return spawned,
        }
    }
}

impl ChildProcess {
    /// Starts `program` with its standard output and error appended to `log`.
    ///
    /// # Errors
    /// The log cannot be opened, or the program cannot be started.
    pub fn start(name: &str, program: &Path, arguments: &[&str], log: &Path) -> Result<Self> {
        Self::start_with_env(name, program, arguments, &[], log)
    }

    /// Like [`Self::start`], with additional environment variables.
    ///
    /// # Errors
    /// The log cannot be opened, or the process cannot be started.
    pub fn start_with_env(
        name: &str,
        program: &Path,
        arguments: &[&str],
        environment: &[(&str, &str)],
        log: &Path,
    ) -> Result<Self> {
        let file = OpenOptions::new().create(true).append(true).open(log);
        let file = file.with_context(|| format!("open the log {}", log.display()))?;
        let mut command = Command::new(program);
        command
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(file.try_clone()?)
            .stderr(file)
            .process_group(0)
            .kill_on_drop(true);
        for (key, _) in std::env::vars_os() {
            // The caller's environment must not configure the processes under test.
            if key.to_string_lossy().starts_with("KRAKEND_") {
                command.env_remove(key);
            }
        }
        command.envs(environment.iter().copied());
        let child = spawn(&mut command);
        let child = child.with_context(|| {
            format!(
                "start {name} ({}); build the programs first: cargo xtask build",
                program.display()
            )
        })?;
        let pid = child
            .id()
            .context("the program ended before it had an id")?;
        let pid = Pid::from_raw(i32::try_from(pid)?);
        Ok(Self {
            name: name.to_owned(),
            log: log.to_owned(),
            child,
            pid,
            exit_status: None,
            groups: vec![ProcessGroupGuard::new(pid)?],
        })
    }

    /// Takes over the process groups of the process that this one replaces. Its orphans keep running, as on a real machine, until
    /// this process is dropped.
    pub fn adopt_groups_of(&mut self, previous: Self) {
        self.groups.extend(previous.groups);
    }

    /// The process's name in messages.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The operating system's process id.
    pub fn pid(&self) -> i32 {
        self.pid.as_raw()
    }

    /// The file that receives the process's output.
    pub fn log(&self) -> &Path {
        &self.log
    }

    /// Returns the exit status, or `None` while the process is running.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        if self.exit_status.is_none() {
            self.exit_status = self.child.try_wait().ok().flatten();
        }
        self.exit_status
    }

    /// Checks that the process is still running.
    ///
    /// # Errors
    /// The process has exited. The error includes its exit status.
    pub fn expect_running(&mut self) -> Result<()> {
        match self.exit_status() {
            Some(status) => bail!("{} ended by itself: {status}", self.name),
            None => Ok(()),
        }
    }

    /// Simulates a crash by sending SIGKILL to this process only. Its children keep running.
    ///
    /// # Errors
    /// The process was not running.
    pub async fn kill(&mut self) -> Result<()> {
        self.expect_running()?;
        kill(self.pid, Signal::SIGKILL).with_context(|| format!("kill -9 {}", self.name))?;
        self.exit_status = Some(self.child.wait().await?);
        Ok(())
    }

    /// Sends SIGTERM.
    ///
    /// # Errors
    /// The process was not running.
    pub fn terminate(&mut self) -> Result<()> {
        self.expect_running()?;
        kill(self.pid, Signal::SIGTERM).with_context(|| format!("SIGTERM to {}", self.name))
    }

    /// Waits for the process to exit.
    ///
    /// # Errors
    /// The process is still running after `timeout`.
    pub async fn wait(&mut self, timeout: Duration) -> Result<ExitStatus> {
        if let Some(status) = self.exit_status() {
            return Ok(status);
        }
        let status = tokio::time::timeout(timeout, self.child.wait()).await;
        let status = status.with_context(|| {
            format!(
                "{} still runs {} s after SIGTERM",
                self.name,
                timeout.as_secs()
            )
        })??;
        self.exit_status = Some(status);
        Ok(status)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_process_ends_when_its_owner_dies_without_cleaning_up() -> Result<()> {
        let mut process = ChildProcess::start(
            "sleep",
            Path::new("sleep"),
            &["600"],
            Path::new("/dev/null"),
        )?;
        process.expect_running()?;
        // The kernel closes a dead owner's end of the pipe.
        process.groups[0]._watcher.stdin = None;
        assert!(!process.wait(Duration::from_secs(60)).await?.success());
        Ok(())
    }
}
