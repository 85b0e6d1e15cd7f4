//! Reads how much memory this process may use, and how much it does.

use std::{fs, path::Path};

/// The memory that this process may use: the lowest limit of its control group and that group's ancestors, or else the machine's
/// memory. Containers and systemd's `MemoryMax` both set such a limit.
pub fn memory_limit_bytes() -> Option<u64> {
    memory_limit_under(Path::new("/"))
}

/// The resident memory of this process.
pub fn resident_bytes() -> Option<u64> {
    read_kibibytes(Path::new("/proc/self/status"), "VmRSS:")
}

fn memory_limit_under(root: &Path) -> Option<u64> {
    let mut limits = Vec::from_iter(read_kibibytes(&root.join("proc/meminfo"), "MemTotal:"));
    let memberships = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    for membership in memberships.lines() {
        let mut fields = membership.splitn(3, ':').skip(1);
        let (Some(controllers), Some(group)) = (fields.next(), fields.next()) else {
            continue;
        };
        let (mount, files) = if controllers.is_empty() {
            ("sys/fs/cgroup", &["memory.max", "memory.high"][..])
        } else if controllers.split(',').any(|name| name == "memory") {
            ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"][..])
        } else {
            continue;
        };
        // A container may see the host's name for its group, while that group is mounted as the root. The last ancestor covers that.
        for ancestor in Path::new(group.trim_start_matches('/')).ancestors() {
            let dir = root.join(mount).join(ancestor);
            limits.extend(files.iter().filter_map(|file| read_bytes(&dir.join(file))));
            // On ECS the limit is that of the task, whose group a container does not see.
            limits.extend(read_field(
                &dir.join("memory.stat"),
                "hierarchical_memory_limit ",
            ));
        }
    }
    limits.into_iter().min()
}

/// Returns `None` for a missing file, and for `max`, which means no limit.
fn read_bytes(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

fn read_kibibytes(file: &Path, label: &str) -> Option<u64> {
    Some(read_field(file, label)? * 1024)
}

/// Returns the number that follows `label` at the start of a line.
fn read_field(file: &Path, label: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(label))?;
    value.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_with(files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        let machine = ("proc/meminfo", "MemTotal:        8000 kB\nMemFree: 1 kB\n");
        for (name, content) in files.iter().chain([&machine]) {
            let file = root.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, content).unwrap();
        }
        memory_limit_under(root.path())
    }

    #[test]
    fn a_service_is_limited_by_its_own_group_and_by_its_slice() {
        let limit_of = |slice, service| {
            limit_with(&[
                ("proc/self/cgroup", "0::/system.slice/manager.service\n"),
                ("sys/fs/cgroup/system.slice/memory.max", slice),
                (
                    "sys/fs/cgroup/system.slice/manager.service/memory.max",
                    service,
                ),
            ])
        };
        assert_eq!(limit_of("max\n", "500\n"), Some(500));
        assert_eq!(limit_of("300\n", "500\n"), Some(300));
        assert_eq!(limit_of("max\n", "max\n"), Some(8_192_000));
    }

    #[test]
    fn a_container_on_ecs_is_limited_by_its_task() {
        let files = [
            ("proc/self/cgroup", "4:memory:/ecs/task/container\n"),
            (
                "sys/fs/cgroup/memory/memory.limit_in_bytes",
                "9223372036854771712\n",
            ),
            (
                "sys/fs/cgroup/memory/memory.stat",
                "cache 1\nhierarchical_memory_limit 800\nhierarchical_memsw_limit 900\n",
            ),
        ];
        assert_eq!(limit_with(&files), Some(800));
    }

    #[test]
    fn a_container_finds_its_limit_at_the_root_of_either_hierarchy() {
        let unified = [
            ("proc/self/cgroup", "0::/\n"),
            ("sys/fs/cgroup/memory.max", "700\n"),
        ];
        assert_eq!(limit_with(&unified), Some(700));
        let legacy = [
            (
                "proc/self/cgroup",
                "5:cpu,cpuacct:/docker/1\n4:memory:/docker/1\n",
            ),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "900\n"),
        ];
        assert_eq!(limit_with(&legacy), Some(900));
    }
}
