//! The last minutes by node, endpoint and backend. The leader has them in its memory; any other manager asks it.

use std::time::Duration;

use axum::http::StatusCode;
use krakend_api::Statistics;
use krakend_domain::MINUTE_MS;

use super::{
    Api,
    problem::Failure,
    read,
    statistics::{StatisticsQuery, bad_range, shown, understood},
    threads::blocking,
};
use crate::{
    clock::{self, parse_rfc3339},
    relay,
};

const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// The leader's answer, whichever manager this is.
pub async fn ask(api: &Api, query: &StatisticsQuery) -> Result<Statistics, Failure> {
    if api.group.leadership().borrow().is_me {
        return here(api, query.clone()).await;
    }
    let question = serde_json::to_vec(query).unwrap_or_default();
    let answer = relay::ask_leader(&api.group, relay::LAST_MINUTES, question, ANSWER_WITHIN).await;
    let answer = answer.and_then(|it| serde_json::from_slice(&it).ok());
    answer.ok_or_else(unknown)
}

/// The state has ten seconds of a fleet without its endpoints and backends: the leader tells those.
pub async fn add_rows(api: &Api, query: &StatisticsQuery, body: Statistics) -> Statistics {
    match ask(api, query).await {
        Ok(known) => with_rows(body, known),
        Err(_) => body,
    }
}

/// Rows stay in minutes while the leader leads for a shorter time than there are figures.
fn with_rows(mut body: Statistics, known: Statistics) -> Statistics {
    let first = body.points.first();
    let first = first.and_then(|point| parse_rfc3339(&point.start));
    let since = known.detail.endpoints_from.as_deref();
    // A new group's first samples may be a little older than what its leader has heard in whole steps.
    if since.and_then(parse_rfc3339) <= first.map(|at| at + MINUTE_MS) {
        body.detail.series_step_ms = known.detail.series_step_ms;
        body.endpoint_series = known.endpoint_series;
        body.backends = known.backends;
    }
    body
}

/// Answers a manager that relays a question to this one, the leader. Empty: there is no answer.
pub async fn answer(api: &Api, question: &[u8]) -> Vec<u8> {
    let Ok(query) = serde_json::from_slice(question) else {
        return Vec::new();
    };
    let answer = here(api, query).await.ok();
    answer.map_or_else(Vec::new, |it| serde_json::to_vec(&it).unwrap_or_default())
}

async fn here(api: &Api, query: StatisticsQuery) -> Result<Statistics, Failure> {
    let now = clock::now_ms();
    let mut asked = understood(query, now)?;
    let state = read::here(api)?.state;
    asked.fit_to_retention(&state, true).map_err(bad_range)?;
    let steps = api.nodes.sessions.last_minutes.steps(&asked);
    let steps = steps.ok_or_else(unknown)?;
    blocking(move || {
        let found = steps.run_query(&state, &mut asked);
        shown(&state, &asked, &found, now)
    })
    .await
}

fn unknown() -> Failure {
    Failure::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "no-leader",
        "only the leader has steps below 60s for a node, endpoint or backend, and no leader answers: retry in a few seconds, or use `step=60s`",
    )
}

#[cfg(test)]
mod tests {
    use krakend_api::{StatisticsDetail, StatisticsPoint};

    use super::*;

    #[test]
    fn endpoints_of_a_fleet_have_ten_seconds_once_its_leader_has_heard_as_much_as_the_group() {
        let told = |first: &str, since: &str| {
            let point = StatisticsPoint {
                start: first.into(),
                ..Default::default()
            };
            let detail = |series_step_ms, since: Option<&str>| StatisticsDetail {
                series_step_ms,
                endpoints_from: since.map(Into::into),
                ..Default::default()
            };
            let body = Statistics {
                points: vec![point],
                detail: detail(60_000, None),
                ..Default::default()
            };
            let known = Statistics {
                detail: detail(10_000, Some(since)),
                ..Default::default()
            };
            with_rows(body, known).detail.series_step_ms
        };
        let since = "2026-11-17T13:02:10Z";
        assert_eq!(told("2026-11-17T13:02:00Z", since), 10_000);
        assert_eq!(told("2026-11-17T12:55:00Z", since), 60_000);
    }
}
