//! Cleans up orphaned gateway processes after the node was killed.
//!
//! Each process has a record next to its configuration file in the working directory. At the next start, those still running are
//! killed. Process ids are reused, so this happens only if `/proc` shows the same start time and the same file.

use std::fs;
use std::path::{Path, PathBuf};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use super::gateway_process::write_private;

const RECORD_EXTENSION: &str = "pid";

#[derive(Debug, Serialize, Deserialize)]
struct ProcessRecord {
    pid: i32,
    program: PathBuf,
    file: PathBuf,
    /// The process's start time. It identifies the process better than `program`, which may be a name on the `PATH` or a wrapper
    /// script. Records of earlier releases lack it.
    start_ticks: Option<u64>,
}

/// Records that `pid` runs `program` with the configuration `file`, and returns the record's path.
pub(crate) fn record(file: &Path, pid: u32, program: &Path) -> std::io::Result<PathBuf> {
    let record = ProcessRecord {
        pid: i32::try_from(pid).map_err(std::io::Error::other)?,
        program: program
            .canonicalize()
            .unwrap_or_else(|_| program.to_path_buf()),
        file: file.to_path_buf(),
        start_ticks: start_ticks(Path::new(&format!("/proc/{pid}"))),
    };
    let path = file.with_extension(RECORD_EXTENSION);
    write_private(&path, &serde_json::to_vec(&record)?)?;
    Ok(path)
}

/// Kills the processes that earlier runs of this node recorded in `work_dir`, and removes their files.
pub(crate) fn clear(work_dir: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(work_dir)? {
        let path = entry?.path();
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        if !name.starts_with("gateway-") {
            continue;
        }
        if path.extension().is_some_and(|e| e == RECORD_EXTENSION) {
            kill_recorded(&path);
        }
        fs::remove_file(&path)?;
    }
    Ok(())
}

/// Kills this node's gateways before it exits without a graceful shutdown. They have their own process groups, and would
/// otherwise keep running.
pub(crate) fn kill_gateways(work_dir: &Path) {
    let paths = fs::read_dir(work_dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|it| it.path());
    let records = paths.filter(|path| path.extension().is_some_and(|it| it == RECORD_EXTENSION));
    for record in records.filter_map(|path| running_process(&path)) {
        let _ = kill(Pid::from_raw(record.pid), Signal::SIGKILL);
    }
}

/// Returns the record at `path` if its process is still running. An unreadable record is skipped; it belongs to a process that
/// was just starting.
fn running_process(path: &Path) -> Option<ProcessRecord> {
    let record = serde_json::from_slice(&fs::read(path).ok()?).ok();
    record.filter(is_running)
}

fn kill_recorded(path: &Path) {
    let Some(record) = running_process(path) else {
        return;
    };
    tracing::warn!(target: "gateway", pid = record.pid, "killing a gateway that an earlier run of this node left behind");
    if let Err(error) = kill(Pid::from_raw(record.pid), Signal::SIGKILL) {
        tracing::warn!(target: "gateway", pid = record.pid, %error, "cannot kill it");
    }
}

fn is_running(record: &ProcessRecord) -> bool {
    let proc = PathBuf::from(format!("/proc/{}", record.pid));
    let is_same_process = match record.start_ticks {
        Some(recorded) => start_ticks(&proc) == Some(recorded),
        None => runs_program(&proc, &record.program),
    };
    let arguments = fs::read(proc.join("cmdline")).unwrap_or_default();
    let file = record.file.as_os_str().as_encoded_bytes();
    is_same_process && arguments.split(|&b| b == 0).any(|a| a == file)
}

/// Reads a process's start time, in clock ticks since boot: field 22 of `stat`. Field 2 is a name in parentheses that may contain
/// spaces, so the fields are counted from its end.
fn start_ticks(proc: &Path) -> Option<u64> {
    let stat = fs::read_to_string(proc.join("stat")).ok()?;
    let (_, from_third_field) = stat.rsplit_once(')')?;
    from_third_field.split_whitespace().nth(19)?.parse().ok()
}

fn runs_program(proc: &Path, expected: &Path) -> bool {
    let Ok(program) = fs::read_link(proc.join("exe")) else {
        return false;
    };
    // The kernel appends " (deleted)" if the binary has since been replaced on disk.
    let program = program.to_string_lossy();
    Path::new(program.strip_suffix(" (deleted)").unwrap_or(&program)) == expected
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::{Command, Stdio};

    #[test]
    fn only_a_process_that_is_still_the_recorded_one_is_killed() {
        let dir = tempfile::tempdir().expect("a directory");
        let sleep = PathBuf::from("/bin/sleep");
        let start = |seconds: &str| {
            let mut command = Command::new(&sleep);
            let child = command.arg(seconds).stdin(Stdio::null()).spawn();
            let child = child.expect("sleep runs");
            // `spawn` can return shortly before the child's arguments appear in `/proc`.
            let arguments = format!("/proc/{}/cmdline", child.id());
            while fs::read(&arguments).expect("it runs").is_empty() {
                std::thread::yield_now();
            }
            child
        };
        // The argument of `sleep` plays the role of KrakenD's configuration file.
        let (mut recorded, mut other) = (start("600"), start("601"));
        let write = |name: &str, pid: u32, file: &str| {
            let record = ProcessRecord {
                pid: i32::try_from(pid).expect("a pid"),
                program: sleep.canonicalize().expect("a program"),
                file: file.into(),
                start_ticks: None,
            };
            let bytes = serde_json::to_vec(&record).expect("JSON");
            write_private(&dir.path().join(name), &bytes).expect("written");
        };
        write("gateway-1.pid", recorded.id(), "600");
        write("gateway-2.pid", other.id(), "another file");
        clear(dir.path()).expect("cleared");
        assert!(!recorded.wait().expect("reaped").success());
        assert!(other.try_wait().expect("asked").is_none());
        other.kill().expect("killed");
        other.wait().expect("reaped");
    }

    #[test]
    fn a_gateway_that_was_found_on_the_path_is_recognised_by_its_start_time() {
        let dir = tempfile::tempdir().expect("a directory");
        let file = dir.path().join("gateway-1.json");
        fs::write(&file, "").expect("written");
        let mut child = Command::new("tail")
            .arg("-f")
            .arg(&file)
            .spawn()
            .expect("tail runs");
        while fs::read(format!("/proc/{}/cmdline", child.id()))
            .expect("it runs")
            .is_empty()
        {
            std::thread::yield_now();
        }
        let path = record(&file, child.id(), Path::new("tail")).expect("recorded");
        let found = running_process(&path);
        let reused_pid = running_process(&path).map(|it| ProcessRecord {
            start_ticks: it.start_ticks.map(|ticks| ticks + 1),
            ..it
        });
        let matches_reused_pid = reused_pid.is_some_and(|it| is_running(&it));
        child.kill().expect("killed");
        child.wait().expect("reaped");
        assert!(found.is_some());
        assert!(!matches_reused_pid);
    }
}
