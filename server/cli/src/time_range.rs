//! The flags that select a time range of at most a day by default.

use jiff::{SignedDuration, Timestamp};
use krakend_settings::parse_duration;

#[derive(clap::Args)]
pub struct TimeRangeArgs {
    /// Length of the time range that ends now, for example 10m or 12h [default: 24h]
    #[arg(long, value_name = "TIME", value_parser = parse_duration, conflicts_with_all = ["from", "to"])]
    since: Option<u64>,
    /// Start time (RFC 3339), for example 2026-11-21T22:00:00Z [default: a day before the end]
    #[arg(long)]
    from: Option<String>,
    /// End time (RFC 3339) [default: now]
    #[arg(long)]
    to: Option<String>,
}

impl TimeRangeArgs {
    /// Returns the query parameters `from` and `to`.
    pub fn into_query(self) -> [(&'static str, Option<String>); 2] {
        let start = |seconds: u64| {
            let start = Timestamp::now().checked_sub(SignedDuration::from_secs(
                seconds.try_into().unwrap_or(i64::MAX),
            ));
            start
                .unwrap_or_default()
                .max(Timestamp::UNIX_EPOCH)
                .to_string()
        };
        [
            ("from", self.since.map(start).or(self.from)),
            ("to", self.to),
        ]
    }
}
