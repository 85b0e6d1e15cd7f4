//! Gives a manager a disk and a memory limit of its own. Both need root, and are removed on drop.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::process::{ProcessSpec, run_to_end};

const CGROUP_ROOT: &str = "/sys/fs/cgroup";

/// An ext4 file system in a file.
pub struct LoopDisk {
    mount_point: PathBuf,
}

impl LoopDisk {
    pub fn mount(mount_point: &Path, bytes: u64) -> Result<Self> {
        let image = mount_point.with_extension("ext4");
        fs::File::create(&image)?.set_len(bytes)?;
        run_to_end(Command::new("mkfs.ext4").args(["-q", "-m0"]).arg(&image))?;
        fs::create_dir_all(mount_point)?;
        run_to_end(
            Command::new("mount")
                .arg("-oloop")
                .arg(&image)
                .arg(mount_point),
        )?;
        Ok(Self {
            mount_point: mount_point.into(),
        })
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        if let Err(error) = run_to_end(Command::new("umount").arg("-l").arg(&self.mount_point)) {
            eprintln!("{error:#}");
        }
    }
}

/// A control group with a memory limit and without swap.
pub struct MemoryCgroup {
    dir: PathBuf,
}

impl MemoryCgroup {
    pub fn create(name: &str, bytes: u64) -> Result<Self> {
        let own = fs::read_to_string("/proc/self/cgroup")?;
        let version_1 = own.lines().find_map(|line| line.split_once(":memory:/"));
        let root = Path::new(CGROUP_ROOT);
        let (dir, limit_file, swap_file) = match version_1 {
            Some((_, path)) => {
                // In a container, the mount shows only the container's own group.
                let own_dir = root.join("memory").join(path);
                let parent = if own_dir.is_dir() {
                    own_dir
                } else {
                    root.join("memory")
                };
                (
                    parent.join(name),
                    "memory.limit_in_bytes",
                    "memory.swappiness",
                )
            }
            None => (root.join(name), "memory.max", "memory.swap.max"),
        };
        fs::create_dir(&dir).with_context(|| format!("make {}", dir.display()))?;
        let cgroup = Self { dir };
        fs::write(cgroup.dir.join(limit_file), bytes.to_string())?;
        // The file is missing if the kernel has no swap.
        let _ = fs::write(cgroup.dir.join(swap_file), "0");
        Ok(cgroup)
    }

    /// Makes the process enter this group before its program starts.
    pub fn confine(&self, spec: &mut ProcessSpec) {
        let wrapper = [
            "-c".to_owned(),
            r#"echo $$ > "$0/cgroup.procs" && exec "$@""#.to_owned(),
            self.dir.display().to_string(),
            spec.program.display().to_string(),
        ];
        spec.arguments.splice(..0, wrapper);
        spec.program = "sh".into();
    }
}

impl Drop for MemoryCgroup {
    fn drop(&mut self) {
        // A group cannot be removed until its killed process has exited.
        for _ in 0..100 {
            if fs::remove_dir(&self.dir).is_ok() {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(50));
        }
        eprintln!("cannot remove {}", self.dir.display());
    }
}
