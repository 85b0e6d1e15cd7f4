//! Removes a lab's resources, both at the end of a run and after the owning process has died.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::ip::ip;

/// The prefix of all bridge, veth and namespace names.
pub const NAME_PREFIX: &str = "kj";
const OWNER_TAG_PREFIX: &str = "krakend-jepsen";

/// Returns the tag that identifies this process as the owner of a bridge or mount.
pub fn owner_tag() -> String {
    let pid = std::process::id();
    format!(
        "{OWNER_TAG_PREFIX}/{pid}/{}",
        start_time(pid).unwrap_or_default()
    )
}

/// Returns field 22 of `/proc/PID/stat`, the start time, which distinguishes a process from a later one with the same id. `None`
/// if the process is dead.
pub fn start_time(pid: u32) -> Option<u64> {
    parse_start_time(&std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

/// Returns `None` for a zombie or dead process.
fn parse_start_time(stat: &str) -> Option<u64> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace();
    if matches!(fields.next()?, "Z" | "X") {
        return None;
    }
    fields.nth(18)?.parse().ok()
}

/// Whether the process that the tag names is still running. Unrecognised tags count as alive, so that foreign resources are left
/// alone.
fn is_owner_alive(tag: &str) -> bool {
    let mut parts = tag.split('/');
    if parts.next() != Some(OWNER_TAG_PREFIX) {
        return true;
    }
    let mut number = || parts.next()?.parse::<u64>().ok();
    let (Some(pid), Some(started)) = (number(), number()) else {
        return true;
    };
    u32::try_from(pid).is_ok_and(|pid| start_time(pid) == Some(started))
}

/// Removes disks that dead owners left mounted.
pub fn unmount_abandoned_disks() {
    let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    for line in mounts.lines() {
        let mut fields = line.split(' ');
        if let (Some(tag), Some(mount_point)) = (fields.next(), fields.next())
            && tag.starts_with(OWNER_TAG_PREFIX)
            && !is_owner_alive(tag)
        {
            let _ = std::process::Command::new("umount")
                .args(["-l", mount_point])
                .status();
        }
    }
}

/// Removes every lab whose owner is dead; returns their slots.
pub fn remove_abandoned_labs() -> Vec<u8> {
    let mut removed = Vec::new();
    for slot in 0..=u8::MAX {
        let alias = format!("/sys/class/net/{NAME_PREFIX}{slot}b/ifalias");
        let Ok(tag) = std::fs::read_to_string(alias) else {
            continue;
        };
        if !is_owner_alive(tag.trim()) {
            remove_lab(slot);
            removed.push(slot);
        }
    }
    removed
}

/// Kills the slot's processes and removes its namespaces and bridge. Missing resources are ignored.
pub fn remove_lab(slot: u8) {
    let names = ip("netns list").unwrap_or_default();
    let prefix = format!("{NAME_PREFIX}{slot}h");
    let names: Vec<&str> = names
        .lines()
        .filter_map(|line| line.split_whitespace().next())
        .filter(|name| name.starts_with(&prefix))
        .collect();
    for name in names {
        for pid in ip(&format!("netns pids {name}"))
            .unwrap_or_default()
            .lines()
        {
            if let Ok(pid) = pid.trim().parse() {
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
        }
        let _ = ip(&format!("netns del {name}"));
    }
    // The kernel removes a deleted namespace's veth links asynchronously. Delete them now, because the next run may start
    // immediately.
    for veth in interfaces(&format!("{NAME_PREFIX}{slot}v")) {
        let _ = ip(&format!("link del {veth}"));
    }
    let _ = ip(&format!("link del {NAME_PREFIX}{slot}b"));
}

fn interfaces(prefix: &str) -> Vec<String> {
    let Ok(entries) = std::fs::read_dir("/sys/class/net") else {
        return Vec::new();
    };
    entries
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
        .filter(|name| name.starts_with(prefix))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_is_alive_and_one_of_another_start_time_is_not() {
        let mine = owner_tag();
        assert!(is_owner_alive(&mine), "{mine}");
        let (before, started) = mine.rsplit_once('/').expect("three parts");
        let started: u64 = started.parse().expect("a number");
        assert!(!is_owner_alive(&format!("{before}/{}", started + 1)));
    }

    #[test]
    fn a_zombie_owns_nothing() {
        let stat = |state: &str| {
            let zeros = "0 ".repeat(18);
            format!("7 (a (name) of) {state} {zeros}4711 0 0\n")
        };
        assert_eq!(parse_start_time(&stat("S")), Some(4711));
        assert_eq!(parse_start_time(&stat("Z")), None);
    }

    #[test]
    fn what_others_made_is_left_alone() {
        assert!(is_owner_alive(""));
        assert!(is_owner_alive("somebody/else"));
        assert!(is_owner_alive("krakend-jepsen/broken"));
    }
}
