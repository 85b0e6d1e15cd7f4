//! The results of dialling members at the new addresses that they advertise.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;

use crate::{rt::Instant, types::MemberId};

/// Failures are not reported for this long, because the DNS name of a manager that has just started may not resolve yet.
const GRACE_PERIOD: Duration = Duration::from_secs(3);
/// How long a result stays valid. A member announces a new address every second, so after this time it has stopped or its address
/// was corrected.
const EXPIRY: Duration = Duration::from_secs(5);

/// An advertised address at which a member was not found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrongAddress {
    pub address: String,
    pub error: String,
    /// How long the address has been failing.
    pub duration: Duration,
}

/// The latest check of each member.
#[derive(Debug, Default)]
pub(crate) struct AddressChecks(Mutex<BTreeMap<MemberId, AddressCheck>>);

#[derive(Debug)]
struct AddressCheck {
    address: String,
    result: Result<(), String>,
    first: Instant,
    last: Instant,
}

impl AddressChecks {
    pub(crate) fn record(
        &self,
        id: MemberId,
        address: &str,
        result: Result<(), String>,
        now: Instant,
    ) {
        let mut checks = self.0.lock();
        checks.retain(|_, it| now.saturating_duration_since(it.last) <= EXPIRY);
        let same = checks.get(&id);
        let same = same.filter(|it| it.address == address && it.result.is_ok() == result.is_ok());
        let check = AddressCheck {
            address: address.to_owned(),
            result,
            first: same.map_or(now, |it| it.first),
            last: now,
        };
        checks.insert(id, check);
    }

    pub(crate) fn has_passed(&self, id: MemberId) -> bool {
        self.0.lock().get(&id).is_some_and(|it| it.result.is_ok())
    }

    pub(crate) fn failure(&self, id: MemberId, now: Instant) -> Option<WrongAddress> {
        let checks = self.0.lock();
        let check = checks.get(&id)?;
        let is_current = now.saturating_duration_since(check.last) <= EXPIRY;
        let failure = WrongAddress {
            address: check.address.clone(),
            error: check.result.clone().err()?,
            duration: now.saturating_duration_since(check.first),
        };
        (is_current && check.last.saturating_duration_since(check.first) >= GRACE_PERIOD)
            .then_some(failure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_counts_once_it_repeats_and_until_it_passes_or_expires() {
        let (checks, id, start) = (AddressChecks::default(), MemberId::from(2), Instant::now());
        checks.record(id, "a:1", Err("refused".into()), start);
        let later = start + GRACE_PERIOD;
        assert_eq!(checks.failure(id, later), None);
        checks.record(id, "a:1", Err("refused".into()), later);
        assert_eq!(
            checks.failure(id, later).map(|it| it.duration),
            Some(GRACE_PERIOD)
        );
        assert_eq!(checks.failure(id, later + 2 * EXPIRY), None);
        assert!(!checks.has_passed(id));
        checks.record(id, "b:1", Ok(()), later);
        assert!(checks.has_passed(id) && checks.failure(id, later).is_none());
    }
}
