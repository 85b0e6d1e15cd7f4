//! Parses the API's timestamps (RFC 3339 in UTC), and formats them in the user's time zone.

const MONTHS: [&str; 12] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
];
const MINUTE_MS: i64 = 60_000;
const DAY_MS: i64 = 86_400_000;

/// Parses an RFC 3339 timestamp into Unix milliseconds. Returns `None` if it is invalid.
#[must_use]
pub fn parse(text: &str) -> Option<i64> {
    let bytes = text.as_bytes();
    let number = |from: usize, to: usize| -> Option<i64> {
        let part = text.get(from..to)?;
        part.bytes().all(|b| b.is_ascii_digit()).then_some(())?;
        part.parse().ok()
    };
    let separators = [(4, b'-'), (7, b'-'), (13, b':'), (16, b':')];
    if bytes.len() < 20 || separators.iter().any(|(at, b)| bytes[*at] != *b) {
        return None;
    }
    let days = days_from_civil(number(0, 4)?, number(5, 7)?, number(8, 10)?);
    let seconds = number(11, 13)? * 3600 + number(14, 16)? * 60 + number(17, 19)?;
    let mut rest = text.get(19..)?;
    let mut fraction_ms = 0;
    if let Some(after) = rest.strip_prefix('.') {
        let digits = after.bytes().take_while(u8::is_ascii_digit).count();
        let padded = format!("{:0<3}", after.get(..digits)?);
        fraction_ms = padded.get(..3)?.parse().ok()?;
        rest = after.get(digits..)?;
    }
    Some(days * DAY_MS + seconds * 1000 + fraction_ms - offset_ms(rest)?)
}

fn offset_ms(zone: &str) -> Option<i64> {
    if zone == "Z" || zone == "z" {
        return Some(0);
    }
    let sign = match zone.as_bytes().first()? {
        b'+' => 1,
        b'-' => -1,
        _ => return None,
    };
    let hours: i64 = zone.get(1..3)?.parse().ok()?;
    let minutes: i64 = zone.get(4..6)?.parse().ok()?;
    Some(sign * (hours * 60 + minutes) * MINUTE_MS)
}

/// Days since 1970-01-01 (Howard Hinnant's `days_from_civil`).
fn days_from_civil(year: i64, month: i64, day: i64) -> i64 {
    let y = if month <= 2 { year - 1 } else { year };
    let era = y.div_euclid(400);
    let year_of_era = y.rem_euclid(400);
    let day_of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * 146_097 + year_of_era * 365 + year_of_era / 4 - year_of_era / 100 + day_of_year - 719_468
}

/// Year, month (1 to 12), day (Howard Hinnant's `civil_from_days`).
fn civil_from_days(days: i64) -> (i64, i64, i64) {
    let z = days + 719_468;
    let era = z.div_euclid(146_097);
    let day_of_era = z.rem_euclid(146_097);
    let year_of_era =
        (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let shifted = (5 * day_of_year + 2) / 153;
    let month = if shifted < 10 {
        shifted + 3
    } else {
        shifted - 9
    };
    let year = year_of_era + era * 400 + i64::from(month <= 2);
    (year, month, day_of_year - (153 * shifted + 2) / 5 + 1)
}

/// Returns the user's UTC offset at the given time, in minutes east.
#[cfg(target_arch = "wasm32")]
fn minutes_east(ms: i64) -> i64 {
    let at = js_sys::Date::new(&wasm_bindgen::JsValue::from_f64(ms as f64));
    -(at.get_timezone_offset() as i64)
}

/// Returns the UTC offset of Central Europe in 2026, which native tests use as the user's time zone.
#[cfg(not(target_arch = "wasm32"))]
fn minutes_east(ms: i64) -> i64 {
    let summer = 1_774_746_000_000..1_792_890_000_000;
    if summer.contains(&ms) { 120 } else { 60 }
}

/// The time zone in which times are formatted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TimeZone {
    #[default]
    Utc,
    /// The user's time zone, whose offset may change with daylight saving time.
    Local,
    /// A fixed offset, in minutes east of UTC.
    #[cfg(test)]
    FixedOffset(i64),
}

impl TimeZone {
    fn offset_ms(self, ms: i64) -> i64 {
        MINUTE_MS
            * match self {
                Self::Utc => 0,
                Self::Local => minutes_east(ms),
                #[cfg(test)]
                Self::FixedOffset(minutes) => minutes,
            }
    }

    /// Converts a Unix time to this zone's wall-clock time, expressed as if it were UTC.
    #[must_use]
    pub fn to_local(self, ms: i64) -> i64 {
        ms + self.offset_ms(ms)
    }

    /// Converts a wall-clock time in this zone to a Unix time. If it occurs twice because the clocks were put back, returns the
    /// later one.
    #[must_use]
    pub fn to_utc(self, local: i64) -> i64 {
        local - self.offset_ms(local - self.offset_ms(local))
    }

    /// Returns the start of the local day that contains `ms`.
    #[must_use]
    pub fn midnight(self, ms: i64) -> i64 {
        self.to_utc(self.to_local(ms).div_euclid(DAY_MS) * DAY_MS)
    }

    /// Formats a time as `14:32:08`.
    #[must_use]
    pub fn format_hms(self, ms: i64) -> String {
        let s = self.to_local(ms).rem_euclid(DAY_MS) / 1000;
        format!("{:02}:{:02}:{:02}", s / 3600, s / 60 % 60, s % 60)
    }

    /// Formats a time as `14:32`.
    #[must_use]
    pub fn format_hm(self, ms: i64) -> String {
        let s = self.to_local(ms).rem_euclid(DAY_MS) / 1000;
        format!("{:02}:{:02}", s / 3600, s / 60 % 60)
    }

    /// Formats a date as `14 Dec`, and adds the year if it is not the current one.
    #[must_use]
    pub fn format_day(self, ms: i64, now_ms: i64) -> String {
        let (year, month, format_day) = civil_from_days(self.to_local(ms).div_euclid(DAY_MS));
        let (this_year, _, _) = civil_from_days(self.to_local(now_ms).div_euclid(DAY_MS));
        let month = MONTHS[usize::try_from(month - 1).unwrap_or(0).min(11)];
        if year == this_year {
            format!("{format_day} {month}")
        } else {
            format!("{format_day} {month} {year}")
        }
    }

    /// Formats a time as `14:30` if it is today, and as `12 Nov, 09:14` otherwise.
    #[must_use]
    pub fn format_datetime(self, ms: i64, now_ms: i64) -> String {
        if self.same_day(ms, now_ms) {
            self.format_hm(ms)
        } else {
            format!("{}, {}", self.format_day(ms, now_ms), self.format_hm(ms))
        }
    }

    /// Formats a time for narrow lists: `14:30` if it is today, and `12 Nov` otherwise.
    #[must_use]
    pub fn format_compact(self, ms: i64, now_ms: i64) -> String {
        if self.same_day(ms, now_ms) {
            self.format_hm(ms)
        } else {
            self.format_day(ms, now_ms)
        }
    }

    /// Formats a time in full as `14 Dec 2026, 23:59`, for contractual dates such as a licence's expiry.
    #[must_use]
    pub fn format_full(self, ms: i64) -> String {
        // Pass a current time in another year, so that the year is always included.
        let other_year = ms + 400 * DAY_MS;
        format!(
            "{}, {}",
            self.format_day(ms, other_year),
            self.format_hm(ms)
        )
    }

    /// Formats a time for lists of recent events: `14:30:12` if it is today, and `12 Nov` otherwise.
    #[must_use]
    pub fn format_event_time(self, ms: i64, now_ms: i64) -> String {
        if self.same_day(ms, now_ms) {
            self.format_hms(ms)
        } else {
            self.format_day(ms, now_ms)
        }
    }

    /// Formats a time as `2026-11-17T14:32`, for a `datetime-local` input.
    #[must_use]
    pub fn format_input(self, ms: i64) -> String {
        let (year, month, day) = civil_from_days(self.to_local(ms).div_euclid(DAY_MS));
        format!("{year:04}-{month:02}-{day:02}T{}", self.format_hm(ms))
    }

    /// Parses the value of a `datetime-local` input, with or without seconds.
    #[must_use]
    pub fn parse_input(self, text: &str) -> Option<i64> {
        let seconds = if text.len() == 16 { ":00Z" } else { "Z" };
        parse(&format!("{text}{seconds}")).map(|local| self.to_utc(local))
    }

    fn same_day(self, a: i64, b: i64) -> bool {
        self.to_local(a).div_euclid(DAY_MS) == self.to_local(b).div_euclid(DAY_MS)
    }
}

/// Formats a time as `13:30:12 UTC`, for tooltips.
#[must_use]
pub fn format_utc(ms: i64) -> String {
    format!("{} UTC", TimeZone::default().format_hms(ms))
}

/// Formats a time as `2026-11-17T13:32:00Z`.
#[must_use]
pub fn rfc3339(ms: i64) -> String {
    let s = ms.rem_euclid(60_000) / 1000;
    format!("{}:{s:02}Z", TimeZone::default().format_input(ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CET: TimeZone = TimeZone::FixedOffset(60);

    #[test]
    fn input_fields_use_the_users_time_zone() {
        let at = parse("2026-11-17T23:32:41Z").unwrap_or_default();
        assert_eq!(CET.format_input(at), "2026-11-18T00:32");
        let read = CET.parse_input("2026-11-18T00:32").unwrap_or_default();
        assert_eq!(rfc3339(read), "2026-11-17T23:32:00Z");
        let exact = CET.parse_input("2026-11-18T00:32:41").unwrap_or_default();
        assert_eq!(exact, at);
        assert_eq!(CET.parse_input(""), None);
        assert_eq!(CET.parse_input("2026-11-18"), None);
    }

    #[test]
    fn an_instant_has_the_offset_of_its_own_day() {
        let at = |text: &str| parse(text).unwrap_or_default();
        let now = at("2026-11-17T13:32:00Z");
        let (summer, zone) = (at("2026-07-01T10:00:00Z"), TimeZone::Local);
        assert_eq!(zone.format_datetime(summer, now), "1 Jul, 12:00");
        assert_eq!(zone.format_datetime(now, now), "14:32");
        assert_eq!(zone.midnight(summer), at("2026-06-30T22:00:00Z"));
        // Times round-trip around both daylight saving transitions, except in the hour that occurs twice.
        for hour in -30..30 {
            for change in ["2026-03-29T01:00:00Z", "2026-10-25T02:00:00Z"] {
                let ms = at(change) + hour * 60 * MINUTE_MS;
                let is_ambiguous = ms == at("2026-10-25T00:00:00Z");
                assert!(is_ambiguous || zone.to_utc(zone.to_local(ms)) == ms, "{ms}");
                assert!(is_ambiguous || zone.parse_input(&zone.format_input(ms)) == Some(ms));
            }
        }
    }

    #[test]
    fn api_times_are_read_with_fraction_and_offset() {
        assert_eq!(parse("1970-01-01T00:00:00Z"), Some(0));
        assert_eq!(parse("2026-11-17T13:32:08.290Z"), Some(1_794_922_328_290));
        assert_eq!(
            parse("2026-11-17T14:32:08.290123+01:00"),
            Some(1_794_922_328_290)
        );
        assert_eq!(parse("2026-11-17T13:32:08.2Z"), Some(1_794_922_328_200));
    }

    #[test]
    fn invalid_timestamps_are_rejected() {
        for text in [
            "",
            "yesterday",
            "2026-11-17",
            "2026-11-17T13:32:08",
            "2026/11/17T13:32:08Z",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn times_are_written_in_the_readers_zone() {
        let ms = parse("2026-11-17T13:32:08Z").expect("valid");
        assert_eq!(CET.format_hms(ms), "14:32:08");
        assert_eq!(CET.format_hm(ms), "14:32");
        assert_eq!(format_utc(ms), "13:32:08 UTC");
    }

    #[test]
    fn another_day_shows_its_date_and_another_year_its_year() {
        let now = parse("2026-11-17T13:32:08Z").expect("valid");
        let earlier = parse("2026-11-12T08:14:00Z").expect("valid");
        let last_year = parse("2025-12-31T10:00:00Z").expect("valid");
        assert_eq!(CET.format_datetime(now, now), "14:32");
        assert_eq!(CET.format_datetime(earlier, now), "12 Nov, 09:14");
        assert_eq!(CET.format_day(last_year, now), "31 Dec 2025");
        assert_eq!(CET.format_event_time(earlier, now), "12 Nov");
    }

    #[test]
    fn days_convert_both_ways_across_leap_years() {
        for days in (-200_000..200_000).step_by(37) {
            let (y, m, d) = civil_from_days(days);
            assert_eq!(days_from_civil(y, m, d), days);
        }
        assert_eq!(civil_from_days(days_from_civil(2024, 2, 29)), (2024, 2, 29));
    }
}
