//! Decides whether a size has levelled off, or is within a documented limit.

use std::fmt;

use serde::Serialize;

use super::aging_manager::{DirectorySizes, RETAINED_BACKUPS};

const MIB: u64 = 1024 * 1024;
/// Most records expire within a month.
const DEFAULT_SETTLING_DAYS: u32 = 35;
/// Counters and names get longer with age, and sizes vary from day to day.
const SLACK_BYTES: u64 = 512;
const SLACK_DIVISOR: u64 = 10;

/// The long-term trend of a size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    LevelsOff,
    /// The run ended before the size could be expected to level off.
    TooEarly,
    /// The size is below this limit, which the handbook names.
    Limited(&'static str),
    Unbounded,
}

/// A size in the middle of the run and at its end.
#[derive(Clone, Copy, Debug)]
pub struct Growth {
    pub middle_day: u32,
    pub middle_bytes: u64,
    pub final_bytes: u64,
}

impl Growth {
    pub fn has_levelled_off(&self) -> bool {
        self.final_bytes <= self.middle_bytes + self.middle_bytes / SLACK_DIVISOR + SLACK_BYTES
    }
}

/// Judges a kind of record. A kind that this function does not name must level off.
pub fn judge_records(kind: &str, growth: Growth) -> Verdict {
    if growth.has_levelled_off() {
        return Verdict::LevelsOff;
    }
    let settling_days = match kind {
        "audit" => return Verdict::Limited("100,000 records"),
        "event" => return Verdict::Limited("5,000 events"),
        "incident" => return Verdict::Limited("3,000 incidents"),
        "version" | "version history" => return Verdict::Limited("10,000 for each fleet"),
        "all-time totals" => return Verdict::Limited("20,000 endpoints for each fleet"),
        "endpoint" => return Verdict::Limited("2,000 removed endpoints for each fleet"),
        "bundle" | "file" | "access entry" | "usage of a key" => 105,
        "day of keys' usage" => 405,
        _ => DEFAULT_SETTLING_DAYS,
    };
    if growth.middle_day < settling_days {
        return Verdict::TooEarly;
    }
    Verdict::Unbounded
}

/// A directory's size, and the most that it may take.
pub struct DirectoryBound {
    pub name: &'static str,
    pub size_of: fn(&DirectorySizes) -> u64,
    /// Computes the limit from the size of all records.
    max_bytes: fn(u64) -> u64,
    limit: &'static str,
}

pub const DIRECTORY_BOUNDS: [DirectoryBound; 4] = [
    DirectoryBound {
        name: "log/",
        size_of: |sizes| sizes.log,
        max_bytes: |state_bytes| (96 + 64) * MIB + 4 * state_bytes,
        limit: "160 MiB + 4 states",
    },
    DirectoryBound {
        name: "state/",
        size_of: |sizes| sizes.state,
        max_bytes: |state_bytes| 96 * MIB + 3 * state_bytes,
        limit: "96 MiB + 3 states",
    },
    DirectoryBound {
        name: "snapshots/",
        size_of: |sizes| sizes.snapshots,
        max_bytes: |state_bytes| 3 * state_bytes,
        limit: "3 states",
    },
    DirectoryBound {
        name: "backups/",
        size_of: |sizes| sizes.backups,
        max_bytes: |state_bytes| (RETAINED_BACKUPS as u64 + 1) * state_bytes,
        limit: "25 states",
    },
];

impl DirectoryBound {
    pub fn judge(&self, peak_bytes: u64, state_bytes: u64) -> Verdict {
        if peak_bytes > (self.max_bytes)(state_bytes) {
            return Verdict::Unbounded;
        }
        Verdict::Limited(self.limit)
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LevelsOff => formatter.write_str("levels off"),
            Self::TooEarly => formatter.write_str("needs a longer run"),
            Self::Limited(limit) => write!(formatter, "at most {limit}"),
            Self::Unbounded => formatter.write_str("GROWS WITHOUT A LIMIT"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_that_still_grows_after_its_retention_is_unbounded() {
        let doubled = |middle_day| Growth {
            middle_day,
            middle_bytes: 10_000,
            final_bytes: 20_000,
        };
        assert_eq!(judge_records("labels", doubled(40)), Verdict::Unbounded);
        assert_eq!(judge_records("file", doubled(40)), Verdict::TooEarly);
        assert_eq!(judge_records("file", doubled(365)), Verdict::Unbounded);
    }
}
