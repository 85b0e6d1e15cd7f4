//! Reports that a fleet has more busy endpoints or backends than its statistics hold.

use krakend_domain::{FleetName, IncidentValue, Millis, OTHER_SERIES};
use krakend_format::integer;

use crate::classify::{BackendName, FleetTraffic, OutcomeCounts, SparseHistory};
use crate::{ActiveAlarm, AlarmKind, EndpointName};

const RECENT_MINUTES: usize = 15;

pub(crate) fn notice(
    traffic: &FleetTraffic,
    fleet: &FleetName,
    now: Millis,
) -> Option<ActiveAlarm> {
    let minutes = &traffic.minutes;
    let recent = |history: Option<&SparseHistory>| -> u64 {
        let newest = history.map(|history| history.newest::<RECENT_MINUTES>(&minutes.span));
        newest.iter().flatten().map(OutcomeCounts::total).sum()
    };
    let requests = recent(
        minutes
            .endpoints
            .get(&EndpointName::new(OTHER_SERIES, OTHER_SERIES)),
    );
    let calls = recent(minutes.backends.get(&BackendName {
        host: OTHER_SERIES.into(),
        url_pattern: OTHER_SERIES.into(),
    }));
    if requests + calls == 0 {
        return None;
    }
    let description = format!(
        "fleet {fleet} has more busy series than its statistics hold: in {RECENT_MINUTES} minutes, {} requests and {} backend calls were counted as {OTHER_SERIES}, where objectives and canaries do not see them by name",
        integer(requests),
        integer(calls)
    );
    let alarm = ActiveAlarm::new(AlarmKind::StatisticsCapped, now, description);
    Some(
        alarm
            .fleet(fleet)
            .value(IncidentValue::count(requests + calls)),
    )
}
