//! Licence claims, and the state and limits that follow from them at a given time.

use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use crate::{DAY_MS, Digest, ManagerId, Millis};

/// The number of nodes that may run without a licence, so that a small cluster works out of the box. This is the only definition
/// of that limit.
pub const FREE_MAX_NODES: u32 = 3;
/// Name of the built-in licence level that applies without a licence.
pub const FREE_LEVEL: &str = "free";

const DEFAULT_GRACE_DAYS: u32 = 14;
/// The numbers of days before expiry at which a notice is emitted, once each. From the first threshold on, the licence counts as
/// expiring.
pub const NOTICE_DAYS: [u32; 4] = [90, 30, 15, 7];

/// The signed claims of a licence. Times are in UTC milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LicenseClaims {
    pub subscriber: String,
    pub level: String,
    pub max_nodes: u32,
    /// Feature names, for display only. Only the number of nodes is enforced, because a feature that works without a licence must
    /// not be taken away from paying customers.
    pub features: Vec<String>,
    pub not_before_ms: Millis,
    pub expires_ms: Millis,
    /// Days after expiry during which the licence still applies in full. Defaults to 14.
    pub grace_days: Option<u32>,
}

/// The installed licence. A manager verified its signature before it proposed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LicenseRecord {
    pub claims: LicenseClaims,
    /// The compact JWS as installed, so that every manager can verify it again.
    pub token: String,
    pub installed_by: String,
    pub installed_ms: Millis,
}

/// Tracks which expiry notice was last emitted, and each manager's verification of the licence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LicenseTracking {
    /// The last [`NOTICE_DAYS`] threshold for which a notice was emitted. `None` while the licence is not expiring.
    pub notified_days: Option<u32>,
    pub checks: OrdMap<ManagerId, LicenseCheck>,
}

/// The result of one manager verifying the installed licence with its own key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LicenseCheck {
    /// SHA-256 of the licence token that the manager verified.
    pub license: Digest,
    pub at_ms: Millis,
    /// The verification error, if any.
    pub problem: Option<String>,
}

/// The validity of the licence at a given time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LicenseState {
    Valid,
    Expiring,
    Grace,
    Free,
}

/// The limits in force for the cluster, from the licence or the free version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LicenseLimits {
    pub level: String,
    pub max_nodes: u32,
    pub features: Vec<String>,
}

/// A licence's state, limits and dates, evaluated at a given time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LicenseStatus {
    pub state: LicenseState,
    pub limits: LicenseLimits,
    pub grace_ends_ms: Option<Millis>,
    /// Whole days to expiry, negative after it.
    pub days_left: Option<i64>,
    /// The last [`NOTICE_DAYS`] threshold that was reached. Set only while the licence is expiring.
    pub notice_days: Option<u32>,
}

impl LicenseLimits {
    pub fn free() -> Self {
        Self {
            level: FREE_LEVEL.into(),
            max_nodes: FREE_MAX_NODES,
            features: Vec::new(),
        }
    }
}

impl LicenseClaims {
    pub fn grace_ends_ms(&self) -> Millis {
        let days = u64::from(self.grace_days.unwrap_or(DEFAULT_GRACE_DAYS));
        self.expires_ms.saturating_add(days * DAY_MS)
    }
}

impl LicenseStatus {
    /// Evaluates `claims` at `now`. Before a licence becomes valid, the free limits apply.
    pub fn at(claims: Option<&LicenseClaims>, now: Millis) -> Self {
        let Some(claims) = claims else {
            return Self {
                state: LicenseState::Free,
                limits: LicenseLimits::free(),
                grace_ends_ms: None,
                days_left: None,
                notice_days: None,
            };
        };
        let grace_ends_ms = claims.grace_ends_ms();
        let state = if now < claims.not_before_ms || now >= grace_ends_ms {
            LicenseState::Free
        } else if now >= claims.expires_ms {
            LicenseState::Grace
        } else if reached_notice_days(claims, now).is_some() {
            LicenseState::Expiring
        } else {
            LicenseState::Valid
        };
        let limits = match state {
            LicenseState::Free => LicenseLimits::free(),
            _ => LicenseLimits {
                level: claims.level.clone(),
                max_nodes: claims.max_nodes,
                features: claims.features.clone(),
            },
        };
        let remaining_ms = claims.expires_ms as i128 - now as i128;
        Self {
            state,
            limits,
            grace_ends_ms: Some(grace_ends_ms),
            days_left: Some(remaining_ms.div_euclid(DAY_MS as i128) as i64),
            notice_days: reached_notice_days(claims, now)
                .filter(|_| state == LicenseState::Expiring),
        }
    }

    /// Returns a human-readable, one-line description of the status and its dates.
    pub fn describe(&self, claims: Option<&LicenseClaims>) -> String {
        let free = "licence free: the built-in limits hold";
        let Some(claims) = claims else {
            return free.into();
        };
        let expiry_date = format_date(claims.expires_ms);
        let grace_end_date = format_date(claims.grace_ends_ms());
        match self.state {
            LicenseState::Valid => format!("licence valid: it ends on {expiry_date}"),
            LicenseState::Expiring => format!(
                "licence expiring within {} days: it ends on {expiry_date}; in grace until {grace_end_date}, then the free limits",
                self.notice_days.unwrap_or_default()
            ),
            LicenseState::Grace => format!(
                "licence expired on {expiry_date}: in grace until {grace_end_date}, then the free limits; install a newer one"
            ),
            LicenseState::Free => format!("{free} since {grace_end_date}"),
        }
    }
}

/// Returns the smallest [`NOTICE_DAYS`] threshold that the time to expiry has reached.
fn reached_notice_days(claims: &LicenseClaims, now: Millis) -> Option<u32> {
    let remaining_ms = claims.expires_ms.saturating_sub(now);
    let reached = NOTICE_DAYS.into_iter().rev();
    let mut reached = reached.filter(|days| remaining_ms <= u64::from(*days) * DAY_MS);
    reached.next()
}

/// Formats a time as a UTC date such as `2027-01-31`, using Howard Hinnant's `civil_from_days`.
pub fn format_date(time_ms: Millis) -> String {
    let days = time_ms / DAY_MS + 719_468;
    let (era, day_of_era) = (days / 146_097, days % 146_097);
    let year = (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year + year / 4 - year / 100);
    let month_from_march = (5 * day_of_year + 2) / 153;
    let format_date = day_of_year - (153 * month_from_march + 2) / 5 + 1;
    let month = if month_from_march < 10 {
        month_from_march + 3
    } else {
        month_from_march - 9
    };
    let year = year + era * 400 + u64::from(month <= 2);
    format!("{year:04}-{month:02}-{format_date:02}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXPIRES: Millis = 1_900_000_000_000;

    fn claims() -> LicenseClaims {
        LicenseClaims {
            subscriber: "Acme".into(),
            level: "business".into(),
            max_nodes: 10,
            features: vec![],
            not_before_ms: EXPIRES - 365 * DAY_MS,
            expires_ms: EXPIRES,
            grace_days: Some(14),
        }
    }

    #[test]
    fn a_license_goes_through_its_states_at_the_millisecond() {
        use LicenseState::{Expiring, Free, Grace, Valid};
        let days = |days: u64| EXPIRES - days * DAY_MS;
        let table = [
            (days(365) - 1, Free, None, 3),
            (days(365), Valid, None, 10),
            (days(90) - 1, Valid, None, 10),
            (days(90), Expiring, Some(90), 10),
            (days(30) - 1, Expiring, Some(90), 10),
            (days(30), Expiring, Some(30), 10),
            (days(15), Expiring, Some(15), 10),
            (days(7) - 1, Expiring, Some(15), 10),
            (days(7), Expiring, Some(7), 10),
            (EXPIRES - 1, Expiring, Some(7), 10),
            (EXPIRES, Grace, None, 10),
            (EXPIRES + 14 * DAY_MS - 1, Grace, None, 10),
            (EXPIRES + 14 * DAY_MS, Free, None, 3),
            (u64::MAX, Free, None, 3),
        ];
        for (now, state, notice_days, max_nodes) in table {
            let status = LicenseStatus::at(Some(&claims()), now);
            let found = (status.state, status.notice_days, status.limits.max_nodes);
            assert_eq!(found, (state, notice_days, max_nodes), "at {now}");
        }
        let none = LicenseStatus::at(None, EXPIRES);
        assert_eq!((none.state, none.limits.max_nodes), (Free, 3));
    }

    #[test]
    fn days_are_those_of_the_calendar() {
        for (time_ms, text) in [
            (0, "1970-01-01"),
            (951_782_400_000, "2000-02-29"),
            (951_868_800_000, "2000-03-01"),
            (1_798_761_599_999, "2026-12-31"),
            (1_798_761_600_000, "2027-01-01"),
            (4_107_542_400_000, "2100-03-01"),
        ] {
            assert_eq!(format_date(time_ms), text);
        }
    }
}
