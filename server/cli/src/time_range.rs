//! `--since` and `--until`, the flags of every command that selects a time range.

use std::time::Duration;

use jiff::{Timestamp, civil::Date, tz::TimeZone};
use krakend_settings::parse_duration;

const DAY: Duration = Duration::from_hours(24);

#[derive(Clone, Default, clap::Args)]
pub struct TimeRangeArgs {
    /// Start of the time range: how long ago, such as 10m or 12h, a UTC day, or a time (RFC 3339), such as 2026-11-21T22:00:00Z
    #[arg(long, value_name = "TIME", value_parser = RangeBound::parse)]
    since: Option<RangeBound>,
    /// End of the time range, written like --since [default: now]
    #[arg(long, value_name = "TIME", value_parser = RangeBound::parse)]
    until: Option<RangeBound>,
}

#[derive(Clone, Copy)]
enum RangeBound {
    Ago(Duration),
    At(Timestamp),
    /// The start of a UTC day.
    Day(Timestamp),
}

impl RangeBound {
    fn parse(text: &str) -> Result<Self, &'static str> {
        if let Ok(seconds) = parse_duration(text) {
            return Ok(Self::Ago(Duration::from_secs(seconds)));
        }
        let day =
            Date::strptime("%F", text.trim()).and_then(|day| day.to_zoned_datetime(TimeZone::UTC));
        if let Ok(start) = day {
            return Ok(Self::Day(start.timestamp()));
        }
        text.trim().parse().map(Self::At).map_err(|_| {
            "expected how long ago, such as 90s, 15m, 24h or 30d, a day, or a time with its zone, such as 2026-11-21T22:00:00Z"
        })
    }

    /// A range that ends with a day includes it.
    fn as_end(self) -> Self {
        match self {
            Self::Day(start) => Self::At(start.checked_add(DAY).unwrap_or(Timestamp::MAX)),
            other => other,
        }
    }

    fn resolve(self, now: Timestamp) -> Timestamp {
        match self {
            Self::At(time) | Self::Day(time) => time,
            Self::Ago(duration) => {
                let time = now.checked_sub(duration).unwrap_or_default();
                time.max(Timestamp::UNIX_EPOCH)
            }
        }
    }
}

/// The bounds of a range at one moment. The end is exclusive, as in the API.
#[derive(Clone, Copy, Default)]
pub struct TimeRange {
    pub start: Option<Timestamp>,
    pub end: Option<Timestamp>,
}

impl TimeRange {
    pub fn contains(&self, time: Timestamp) -> bool {
        self.start.is_none_or(|start| start <= time) && self.end.is_none_or(|end| time < end)
    }
}

impl TimeRangeArgs {
    pub fn has_start(&self) -> bool {
        self.since.is_some()
    }

    pub fn has_end(&self) -> bool {
        self.until.is_some()
    }

    /// The length of a range that ends now, which a manager can measure with its own clock.
    pub fn length_until_now(&self) -> Option<Duration> {
        match self.since {
            Some(RangeBound::Ago(duration)) if !self.has_end() => Some(duration),
            _ => None,
        }
    }

    /// Returns the query parameters `from` and `to`.
    pub fn to_query(&self) -> [(&'static str, Option<String>); 2] {
        let now = Timestamp::now();
        let format = |bound: RangeBound| bound.resolve(now).to_string();
        let until = self.until.map(RangeBound::as_end);
        [("from", self.since.map(format)), ("to", until.map(format))]
    }

    /// Returns the range for a command that filters by itself.
    pub fn resolve(&self) -> TimeRange {
        let now = Timestamp::now();
        TimeRange {
            start: self.since.map(|bound| bound.resolve(now)),
            end: self.until.map(|bound| bound.as_end().resolve(now)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::parse_args;

    fn range(line: &str) -> TimeRange {
        let args: TimeRangeArgs = parse_args(line).expect(line);
        args.resolve()
    }

    #[test]
    fn a_bound_is_a_duration_or_a_time() {
        let TimeRange { start, end } = range("--since 2h --until 30m");
        let length = end.expect("an end").duration_since(start.expect("a start"));
        assert_eq!(length.as_mins(), 90);
        let start = range("--since 2026-11-21T23:00:00+01:00").start;
        assert_eq!(start, "2026-11-21T22:00:00Z".parse().ok());
        assert_eq!(range("--since 9999999d").start, Some(Timestamp::UNIX_EPOCH));
    }

    #[test]
    fn a_range_of_days_includes_both() {
        let TimeRange { start, end } = range("--since 2026-11-21 --until 2026-11-22");
        assert_eq!(start, "2026-11-21T00:00:00Z".parse().ok());
        assert_eq!(end, "2026-11-23T00:00:00Z".parse().ok());
    }

    #[test]
    fn a_time_without_its_zone_is_rejected() {
        assert!(parse_args::<TimeRangeArgs>("--since 2026-11-21T22:00:00").is_err());
    }
}
