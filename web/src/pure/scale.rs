//! Chart axes: chooses tick values and maps values to pixels.

use super::clock::TimeZone;

/// Returns three to five ticks, from zero to the first round value at or above `max`.
#[must_use]
pub fn linear_ticks(max: f64) -> Vec<f64> {
    let max = if max.is_finite() && max > 0.0 {
        max
    } else {
        // Use whole-number ticks for an empty chart, because most series that can be all zero are counts.
        3.0
    };
    let raw = max / 3.0;
    let magnitude = 10f64.powi(decade(raw));
    let step = [1.0, 2.0, 2.5, 4.0, 5.0, 10.0]
        .into_iter()
        .map(|factor| factor * magnitude)
        .find(|step| *step >= raw * 0.999)
        .unwrap_or(10.0 * magnitude);
    let count = (max / step - 1e-9).ceil().max(1.0) as usize;
    (0..=count).map(|i| i as f64 * step).collect()
}

/// The exponent of the largest power of ten that is not above `value`.
fn decade(value: f64) -> i32 {
    // The epsilon corrects floating-point error, which can put the logarithm of 1000 slightly below 3.
    (value.log10() + 1e-9).floor() as i32
}

const MIB: f64 = 1024.0 * 1024.0;

/// Like [`linear_ticks`], but the ticks are round numbers in their byte unit.
#[must_use]
pub fn byte_ticks(max: f64) -> Vec<f64> {
    let unit = byte_unit(max).0;
    linear_ticks(max / unit)
        .into_iter()
        .map(|tick| tick * unit)
        .collect()
}

/// Formats a byte tick: `40 KiB`, `1.5 MiB`, `2 GiB`.
#[must_use]
pub fn byte_label(value: f64) -> String {
    let (unit, name) = byte_unit(value);
    format!("{}{name}", tick_label(value / unit, true))
}

fn byte_unit(value: f64) -> (f64, &'static str) {
    match value {
        v if v >= 1024.0 * MIB => (1024.0 * MIB, " GiB"),
        // Switch units at a tenth of the unit, so that a tick such as 0.2 MiB stays a round number.
        v if v >= 0.1 * MIB => (MIB, " MiB"),
        v if v >= 102.4 => (1024.0, " KiB"),
        _ => (1.0, ""),
    }
}

/// Returns at least two powers of ten, from the one below `min` to the last one below `max`. If there are only two, adds ticks at
/// three times each.
#[must_use]
pub fn log_ticks(min: f64, max: f64) -> Vec<f64> {
    let low = decade(min.max(0.1));
    let high = decade(max.max(0.1)).max(low + 1);
    let powers = (low..=high).map(|exponent| 10f64.powi(exponent));
    if high > low + 1 {
        return powers.collect();
    }
    let limit = max.max(10f64.powi(high));
    let all = powers.flat_map(|power| [power, 3.0 * power]);
    all.filter(|tick| *tick <= limit).collect()
}

/// Label of a tick: `6k`, `0.8`, `1,000`.
#[must_use]
pub fn tick_label(value: f64, shorten: bool) -> String {
    if value == 0.0 {
        return "0".to_owned();
    }
    if shorten && value >= 1000.0 {
        let thousands = value / 1000.0;
        return if (thousands - thousands.round()).abs() < 0.05 {
            format!("{thousands:.0}k")
        } else {
            format!("{thousands:.1}k")
        };
    }
    if value >= 1.0 && (value - value.round()).abs() < 1e-6 {
        return super::format::integer(value.round() as u64);
    }
    let text = format!("{value:.3}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

const DAY_MS: i64 = 86_400_000;

/// Returns ticks between `from` and `to` at round minutes, hours or days in `zone`. There may be one more than `max_ticks`.
#[must_use]
pub fn time_ticks(from: i64, to: i64, max_ticks: usize, zone: TimeZone) -> Vec<i64> {
    const STEPS_MIN: [i64; 12] = [1, 2, 5, 10, 15, 30, 60, 120, 180, 240, 360, 720];
    let span = (to - from).max(1);
    let max_ticks = i64::try_from(max_ticks.max(1)).unwrap_or(6);
    let step = STEPS_MIN
        .into_iter()
        .map(|m| m * 60_000)
        .chain([1, 2, 5, 10, 20].map(|d| d * DAY_MS))
        .find(|step| span / step <= max_ticks)
        .unwrap_or(40 * DAY_MS);
    let (mut local, mut out) = (zone.to_local(from - 1).div_euclid(step) * step, Vec::new());
    loop {
        local += step;
        let at = zone.to_utc(local);
        if at > to {
            return out;
        }
        // Skip duplicates, which occur when daylight saving time skips an hour.
        if out.last().is_none_or(|last| *last < at) {
            out.push(at);
        }
    }
}

/// Formats a tick of [`time_ticks`]: as a date if it is midnight and the axis spans several days, otherwise as hours and minutes.
#[must_use]
pub fn time_label(at: i64, from: i64, to: i64, zone: TimeZone) -> String {
    if zone.midnight(at) == at && to - from > DAY_MS {
        zone.format_day(at, to)
    } else {
        zone.format_hm(at)
    }
}

/// Maps values to pixels.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ChartAxis {
    pub min: f64,
    pub max: f64,
    /// The pixel coordinate of `min`.
    pub from_px: f64,
    /// The pixel coordinate of `max`.
    pub to_px: f64,
    pub logarithmic: bool,
}

impl ChartAxis {
    /// Returns the pixel coordinate of `value`, clamped to the axis.
    #[must_use]
    pub fn position(&self, value: f64) -> f64 {
        // Avoid `clamp`, whose panic message formats floats and adds 8 kB of std to the binary.
        let value = value.max(self.min).min(self.max);
        let fraction = if self.logarithmic {
            (value / self.min).ln() / (self.max / self.min).ln()
        } else {
            (value - self.min) / (self.max - self.min)
        };
        self.from_px + fraction * (self.to_px - self.from_px)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grid_lines_are_round_and_three_to_five() {
        for max in [0.003, 0.21, 1.0, 2.3, 7.0, 48.0, 600.0, 4_900.0, 123_456.0] {
            let ticks = linear_ticks(max);
            assert!((3..=5).contains(&ticks.len()), "{max}: {ticks:?}");
            assert!(
                *ticks.last().expect("not empty") >= max * 0.999,
                "{max}: {ticks:?}"
            );
        }
        assert_eq!(linear_ticks(4_900.0), [0.0, 2000.0, 4000.0, 6000.0]);
    }

    #[test]
    fn nothing_to_show_still_has_an_axis() {
        assert!(linear_ticks(0.0).len() >= 2);
        assert!(linear_ticks(f64::NAN).len() >= 2);
        assert_eq!(log_ticks(5.0, 5.0), [1.0, 3.0, 10.0]);
        assert_eq!(log_ticks(24.0, 900.0), [10.0, 30.0, 100.0, 300.0]);
        assert_eq!(log_ticks(24.0, 1_300.0), [10.0, 100.0, 1000.0]);
    }

    #[test]
    fn labels_are_short() {
        assert_eq!(tick_label(6000.0, true), "6k");
        assert_eq!(tick_label(2500.0, true), "2.5k");
        assert_eq!(tick_label(1000.0, false), "1,000");
        assert_eq!(tick_label(0.8, true), "0.8");
        assert_eq!(tick_label(0.0, true), "0");
    }

    #[test]
    fn bytes_are_round_in_the_unit_in_which_they_are_written() {
        let labels = |max: f64| {
            byte_ticks(max)
                .into_iter()
                .map(byte_label)
                .collect::<Vec<_>>()
        };
        assert_eq!(labels(48_000.0), ["0", "20 KiB", "40 KiB", "60 KiB"]);
        assert_eq!(labels(2.4 * MIB), ["0", "1 MiB", "2 MiB", "3 MiB"]);
        assert_eq!(labels(0.5 * MIB), ["0", "0.2 MiB", "0.4 MiB", "0.6 MiB"]);
        assert_eq!(
            labels(4.0 * 1024.0 * MIB).last().map(String::as_str),
            Some("4 GiB")
        );
    }

    #[test]
    fn times_fall_on_round_minutes_of_the_readers_zone() {
        let hour = 3_600_000;
        let ticks = time_ticks(90_000, 90_000 + hour, 6, TimeZone::FixedOffset(330));
        assert_eq!(ticks.len(), 6);
        assert!(ticks.iter().all(|t| (t + 330 * 60_000) % 600_000 == 0));
    }

    #[test]
    fn ticks_of_many_days_are_days_and_have_room() {
        for (days, max_ticks) in [(2, 5), (7, 4), (7, 9), (30, 4), (30, 9), (31, 2)] {
            let to = 1_800_000_000_000;
            let from = to - days * DAY_MS;
            let ticks = time_ticks(from, to, max_ticks, TimeZone::FixedOffset(330));
            assert!(
                !ticks.is_empty() && ticks.len() <= max_ticks + 1,
                "{days}: {ticks:?}"
            );
            let mut labels: Vec<String> = ticks
                .iter()
                .map(|t| time_label(*t, from, to, TimeZone::FixedOffset(330)))
                .collect();
            let all = labels.len();
            labels.sort();
            labels.dedup();
            assert!(
                days < 7 || labels.len() == all,
                "{days}: {labels:?} look alike"
            );
        }
        assert_eq!(time_label(0, -DAY_MS, DAY_MS, TimeZone::Utc), "1 Jan");
        assert_eq!(
            time_label(0, -DAY_MS / 2, DAY_MS / 2, TimeZone::Utc),
            "00:00"
        );
    }

    #[test]
    fn days_begin_at_midnight_on_both_sides_of_a_change_of_the_clocks() {
        let change = 1_792_890_000_000;
        let (from, to) = (change - 4 * DAY_MS, change + 4 * DAY_MS);
        let ticks = time_ticks(from, to, 9, TimeZone::Local);
        let label = |t: &i64| time_label(*t, from, to, TimeZone::Local);
        let labels: Vec<String> = ticks.iter().map(label).collect();
        let days = (22..=29).map(|day| format!("{day} Oct"));
        assert_eq!(labels, days.collect::<Vec<_>>());
    }

    #[test]
    fn an_axis_holds_values_inside() {
        let axis = ChartAxis {
            min: 0.0,
            max: 10.0,
            from_px: 100.0,
            to_px: 0.0,
            logarithmic: false,
        };
        assert!((axis.position(5.0) - 50.0).abs() < 1e-9);
        assert!((axis.position(50.0)).abs() < 1e-9);
        let log = ChartAxis {
            min: 1.0,
            max: 100.0,
            logarithmic: true,
            ..axis
        };
        assert!((log.position(10.0) - 50.0).abs() < 1e-9);
    }
}
