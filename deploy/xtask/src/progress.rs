//! Shows the progress of the demo's build, and estimates the rest from this machine's speed so far.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use krakend_web_build::Artifact;
use parking_lot::Mutex;

const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// The first crates are too few, and too small, to tell the machine's speed.
const MIN_WORK_FOR_ESTIMATE: u32 = 80;
/// The work of a crate, in multiples of an ordinary one, from `cargo build --timings`.
const LARGE_CRATES: [(&str, u32); 14] = [
    ("krakend_web", 120),
    ("krakend_cluster_manager", 105),
    ("krakend_gateway", 60),
    ("krakend_domain", 55),
    ("krakend_node", 45),
    ("krakend_raft", 45),
    ("krakend_cli", 25),
    ("jsonschema", 25),
    ("web_sys", 25),
    ("tachys", 25),
    ("openraft", 20),
    ("wasmparser", 15),
    ("cel", 15),
    ("syn", 8),
];
const DASHBOARD_WORK: u32 = 520;
const PROGRAMS_WORK: u32 = 960;

/// The two builds that run side by side.
#[derive(Clone, Copy)]
pub enum BuildPart {
    Dashboard,
    Programs,
}

/// Counts the work that is done and the work that is left.
pub struct BuildProgress {
    compiled: u32,
    /// By [`BuildPart`].
    remaining: [u32; 2],
}

impl BuildProgress {
    /// Runs `build`, and prints its progress at intervals.
    pub fn show<T>(build: impl FnOnce(&Mutex<Self>) -> T) -> T {
        let started = Instant::now();
        let progress = &Mutex::new(Self {
            compiled: 0,
            remaining: [DASHBOARD_WORK, PROGRAMS_WORK],
        });
        std::thread::scope(|scope| {
            let (_running, stopped) = mpsc::channel::<()>();
            scope.spawn(move || {
                while stopped.recv_timeout(REPORT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    eprintln!("{}", progress.lock().format_line(started.elapsed()));
                }
            });
            build(progress)
        })
    }

    pub fn record(&mut self, part: BuildPart, artifact: &Artifact) {
        let large = LARGE_CRATES
            .iter()
            .find(|(name, _)| *name == artifact.target.name);
        let work = large.map_or(1, |(_, work)| *work);
        self.remaining[part as usize] = self.remaining[part as usize].saturating_sub(work);
        if !artifact.fresh {
            self.compiled += work;
        }
    }

    pub fn finish(&mut self, part: BuildPart) {
        self.remaining[part as usize] = 0;
    }

    fn format_line(&self, elapsed: Duration) -> String {
        let remaining = self.remaining.iter().sum::<u32>().max(1);
        let percent = 100 - (100 * remaining).div_ceil(DASHBOARD_WORK + PROGRAMS_WORK);
        let seconds = elapsed.as_secs();
        let line = format!(
            "building: {percent} % after {}:{:02}",
            seconds / 60,
            seconds % 60
        );
        if self.compiled < MIN_WORK_FOR_ESTIMATE {
            return line;
        }
        let minutes = (elapsed * remaining / self.compiled).as_secs() / 60 + 1;
        format!("{line}, about {minutes} min to go")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_follows_the_speed_so_far() {
        let line = |compiled, seconds| {
            let progress = BuildProgress {
                compiled,
                remaining: [100, 200],
            };
            progress.format_line(Duration::from_secs(seconds))
        };
        assert!(line(100, 70).ends_with("after 1:10, about 4 min to go"));
        assert!(line(100, 210).ends_with("about 11 min to go"));
        assert!(line(0, 30).ends_with("after 0:30"));
    }
}
