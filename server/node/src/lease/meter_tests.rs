//! Table and randomized tests of the lease meter under reboots, crashes and clock adjustments.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{ClockReading, ClockVerdict, LeaseExpiryCause, LeaseMeter, persist_interval_ms};

const WEEK: u64 = 604_800_000;
const HOUR: u64 = 3_600_000;

fn clocks(boot: &str, boot_ms: u64, wall_ms: u64) -> ClockReading {
    ClockReading {
        boot_id: boot.into(),
        boot_ms,
        wall_ms,
    }
}

#[test]
fn what_is_charged_from_one_reading_to_the_next() {
    let day = 24 * HOUR;
    let table = [
        // Columns: case, first reading, second reading, charged time, part based on the wall clock alone.
        (
            "an hour",
            clocks("a", 0, day),
            clocks("a", HOUR, day + HOUR),
            HOUR,
            0,
        ),
        (
            "an hour of sleep",
            clocks("a", 5, day),
            clocks("a", 5 + HOUR, day + HOUR),
            HOUR,
            0,
        ),
        (
            "the clock set back",
            clocks("a", 0, day),
            clocks("a", HOUR, 0),
            HOUR,
            0,
        ),
        (
            "the clock set forward",
            clocks("a", 0, day),
            clocks("a", HOUR, 99 * day),
            HOUR,
            0,
        ),
        (
            "a boot",
            clocks("a", day, day),
            clocks("b", 9, day + HOUR),
            HOUR,
            HOUR - 9,
        ),
        (
            "a boot with the clock set back",
            clocks("a", 0, day),
            clocks("b", 7, 0),
            7,
            0,
        ),
        (
            "a boot long ago, clock set back",
            clocks("a", 0, day),
            clocks("b", HOUR, 0),
            HOUR,
            0,
        ),
        (
            "a boot with the clock set forward",
            clocks("a", 0, day),
            clocks("b", 0, 9 * day),
            8 * day,
            8 * day,
        ),
        (
            "another boot clock, same boot",
            clocks("a", day, day),
            clocks("a", 9, day + HOUR),
            HOUR,
            HOUR,
        ),
    ];
    for (case, from, to, charged, by_wall) in table {
        let mut meter = LeaseMeter::new(0, from);
        meter.charge(to);
        assert_eq!(
            (meter.charged_ms, meter.by_wall_ms),
            (charged, by_wall),
            "{case}"
        );
    }
}

#[test]
fn a_start_costs_a_minute_and_less_for_a_short_lease() {
    let mut meter = LeaseMeter::new(0, clocks("a", 0, 0));
    meter.charge_startup(clocks("a", 1_000, 1_000), persist_interval_ms(WEEK));
    assert_eq!(meter.charged_ms, 61_000);
    assert_eq!(persist_interval_ms(20_000), 200);
    assert_eq!(persist_interval_ms(0), 50);
}

#[test]
fn a_clock_set_forward_is_told_from_time_that_passed() {
    let (day, boot) = (24 * HOUR, HOUR);
    let run = |wall_at_boot: u64| {
        let mut meter = LeaseMeter::new(0, clocks("a", 0, day));
        meter.charge(clocks("b", boot, wall_at_boot));
        meter
    };
    // The machine was off for thirty days.
    let meter = run(31 * day);
    assert_eq!(
        LeaseExpiryCause::of(&meter, WEEK),
        LeaseExpiryCause::WallClock
    );
    let now = clocks("b", boot, 31 * day);
    assert_eq!(
        ClockVerdict::of(&meter, WEEK, &now, 31 * day),
        ClockVerdict::Correct
    );
    // The machine was off for an hour, and booted with its clock thirty days ahead.
    let wrong = ClockVerdict::SetForward { ahead_ms: 30 * day };
    assert_eq!(ClockVerdict::of(&meter, WEEK, &now, day), wrong);
    // The clock was corrected before a manager responded.
    let mut meter = run(31 * day);
    let now = clocks("b", boot + HOUR, day + HOUR);
    meter.charge(now.clone());
    assert_eq!(ClockVerdict::of(&meter, WEEK, &now, day + HOUR), wrong);
    // The lease expired through uptime alone.
    let mut meter = LeaseMeter::new(0, clocks("a", 0, 0));
    meter.charge(clocks("a", WEEK, 0));
    assert_eq!(LeaseExpiryCause::of(&meter, WEEK), LeaseExpiryCause::Time);
}

/// A simulated machine whose clocks may differ from the true time.
struct SimulatedMachine {
    rng: StdRng,
    true_ms: u64,
    boots: u32,
    booted_ms: u64,
    /// The wall clock's offset from the true time.
    clock_error_ms: i64,
    /// The total downtime that the meter cannot see, because the clock was set back while the machine was off.
    hidden_downtime_ms: u64,
}

impl SimulatedMachine {
    fn reading(&self) -> ClockReading {
        let wall = self.true_ms as i64 + self.clock_error_ms;
        clocks(
            &self.boots.to_string(),
            self.true_ms - self.booted_ms,
            wall.max(0) as u64,
        )
    }

    /// Powers off for a random time and boots with a shifted wall clock. Records how much of the downtime that shift hides.
    fn reboot(&mut self, set_back: bool) {
        let off_ms = self.rng.random_range(0..3 * 24 * HOUR);
        let before = self.clock_error_ms;
        self.true_ms += off_ms;
        if set_back {
            self.clock_error_ms -= self.rng.random_range(0..20 * 24 * HOUR as i64);
        } else {
            self.clock_error_ms += self.rng.random_range(0..HOUR as i64);
        }
        let hidden = (before - self.clock_error_ms).clamp(0, off_ms as i64);
        self.hidden_downtime_ms += hidden as u64;
        self.boots += 1;
        self.booted_ms = self.true_ms;
    }
}

/// No sequence of reboots, crashes, suspends and clock jumps extends a lease. The charged time is never less than the elapsed
/// time, unless the machine was off *and* its clock was set back meanwhile.
#[test]
fn no_sequence_of_reboots_jumps_and_sleeps_extends_a_lease() {
    for seed in 0..3_000_u64 {
        let mut machine = SimulatedMachine {
            rng: StdRng::seed_from_u64(seed),
            true_ms: 400 * 24 * HOUR,
            boots: 0,
            booted_ms: 399 * 24 * HOUR,
            clock_error_ms: 0,
            hidden_downtime_ms: 0,
        };
        let start_ms = machine.true_ms;
        let interval_ms = persist_interval_ms(WEEK);
        let mut meter = LeaseMeter::new(0, machine.reading());
        let mut on_disk = meter.clone();
        for step in 0..60 {
            match machine.rng.random_range(0..6) {
                // The node runs, and persists the meter every minute.
                0 | 1 => {
                    let run_ms = machine.rng.random_range(0..6 * HOUR);
                    machine.true_ms += run_ms;
                    meter.charge(machine.reading());
                    on_disk = meter.clone();
                    machine.true_ms += machine.rng.random_range(0..interval_ms);
                }
                // The machine is suspended, and the boot clock keeps running.
                2 => machine.true_ms += machine.rng.random_range(0..24 * HOUR),
                // The wall clock is set forward or back, and a reading follows soon.
                3 => {
                    machine.clock_error_ms += machine.rng.random_range(-200..200) * HOUR as i64;
                    meter.charge(machine.reading());
                    on_disk = meter.clone();
                }
                // The node crashes and restarts.
                4 => {
                    meter = on_disk.clone();
                    meter.charge_startup(machine.reading(), interval_ms);
                    on_disk = meter.clone();
                }
                // The machine loses power, and may boot with its clock set back.
                _ => {
                    meter.charge(machine.reading());
                    on_disk = meter.clone();
                    machine.true_ms += machine.rng.random_range(0..interval_ms);
                    let set_back = machine.rng.random_bool(0.3);
                    machine.reboot(set_back);
                    meter = on_disk.clone();
                    meter.charge_startup(machine.reading(), interval_ms);
                    on_disk = meter.clone();
                }
            }
            meter.charge(machine.reading());
            let elapsed_ms = machine.true_ms - start_ms;
            let min_ms = elapsed_ms.saturating_sub(machine.hidden_downtime_ms);
            assert!(
                meter.charged_ms >= min_ms,
                "seed {seed}, step {step}: {} charged, {elapsed_ms} passed, {} hidden",
                meter.charged_ms,
                machine.hidden_downtime_ms
            );
        }
    }
}

/// Without reboots, the meter charges exactly the elapsed time plus a minute for each start, whatever the wall clock does.
#[test]
fn while_the_machine_runs_nothing_but_time_and_starts_is_charged() {
    for seed in 0..1_000_u64 {
        let mut rng = StdRng::seed_from_u64(seed);
        let (mut boot_ms, mut starts) = (HOUR, 0);
        let mut meter = LeaseMeter::new(0, clocks("a", boot_ms, 7 * HOUR));
        for _ in 0..50 {
            boot_ms += rng.random_range(0..HOUR);
            let now = clocks("a", boot_ms, rng.random_range(0..1_000 * HOUR));
            if rng.random_bool(0.2) {
                starts += 1;
                meter.charge_startup(now, 60_000);
            } else {
                meter.charge(now);
            }
        }
        assert_eq!(
            meter.charged_ms,
            boot_ms - HOUR + starts * 60_000,
            "seed {seed}"
        );
        assert_eq!(meter.by_wall_ms, 0, "seed {seed}");
    }
}
