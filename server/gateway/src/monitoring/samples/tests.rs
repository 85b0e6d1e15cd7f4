use super::buffer::MAX_SAMPLES;
use super::failure_counter::MAX_FAILURE_HISTORIES;
use super::types::MINUTE_MS;
use super::*;

const NOW_MS: u64 = 1_000 * 24 * 3_600_000;

fn sample(endpoint: &str, status: u16, time_ms: u64) -> RequestSample {
    RequestSample {
        time_ms,
        method: "GET".into(),
        endpoint: endpoint.into(),
        status,
        ..RequestSample::default()
    }
}

fn failed_call(host: &str, kind: FailureKind) -> BackendCall {
    BackendCall {
        host: host.into(),
        failure: Some(kind),
        ..BackendCall::default()
    }
}

fn everything() -> SampleQuery {
    SampleQuery {
        limit: usize::MAX,
        ..SampleQuery::default()
    }
}

#[test]
fn a_flood_evicts_only_its_own_samples_from_the_buffer_and_from_the_archive() {
    let mut buffer = SampleBuffer::default();
    buffer.insert(sample("/rare", 500, NOW_MS));
    buffer.insert(sample("/busy", 500, NOW_MS));
    for number in 1..=3 * MAX_SAMPLES as u64 {
        let (path, method) = (Some("x".repeat(500)), format!("M{number}"));
        buffer.insert(RequestSample {
            path,
            method,
            ..sample("/busy", 429, NOW_MS + number)
        });
    }
    let rare = SampleQuery {
        status: Some(500),
        ..everything()
    };
    assert_eq!(buffer.search(&rare, NOW_MS).samples.len(), 2);
    let evicted = SampleQuery {
        status: Some(429),
        to_ms: Some(NOW_MS + 2 * MAX_SAMPLES as u64),
        ..everything()
    };
    assert_eq!(buffer.search(&evicted, NOW_MS).samples, []);

    let archive = buffer.archive();
    assert_eq!(archive.search(&rare, NOW_MS).samples.len(), 2);
    assert!(serde_json::to_vec(&archive).unwrap().len() < (1 << 20) + 100);
    let newest = archive.search(
        &SampleQuery {
            limit: 1,
            ..everything()
        },
        NOW_MS,
    );
    assert_eq!(
        (newest.samples[0].time_ms, newest.has_more),
        (NOW_MS + 3 * MAX_SAMPLES as u64, true)
    );
}

#[test]
fn nothing_is_found_or_kept_after_a_day() {
    let mut buffer = SampleBuffer::default();
    buffer.insert(sample("/a", 500, NOW_MS));
    buffer
        .failures
        .count("/a", &failed_call("h", FailureKind::Dns), NOW_MS);
    buffer.rejections.count("/a", &Rejection::default(), NOW_MS);
    let found = |buffer: &SampleBuffer, now_ms| {
        let result = buffer.search(&everything(), now_ms);
        (
            result.samples.len(),
            result.failures.len(),
            result.rejections.len(),
        )
    };
    assert_eq!(found(&buffer, NOW_MS + RETENTION_MS), (1, 1, 1));
    assert_eq!(found(&buffer, NOW_MS + RETENTION_MS + 1), (0, 0, 0));
    let mut archive = buffer.archive();
    archive.expire(NOW_MS + RETENTION_MS + 1);
    buffer.expire(NOW_MS + RETENTION_MS + MINUTE_MS);
    assert_eq!(
        [archive, buffer.archive()],
        [Default::default(), Default::default()]
    );
}

#[test]
fn each_filter_selects_its_sample() {
    let mut buffer = SampleBuffer::default();
    buffer.insert(RequestSample {
        is_slow: true,
        ..sample("/other", 200, NOW_MS - 1)
    });
    buffer.insert(RequestSample {
        method: "POST".into(),
        path: Some("/users/Ada".into()),
        client: "10.0.0.7".parse().ok(),
        request_id: Some("Req-1".into()),
        trace_id: Some("abc".into()),
        backends: vec![failed_call("http://users:80", FailureKind::Refused)],
        ..sample("/users/{id}", 500, NOW_MS)
    });
    let text = |text: &str| Some(text.to_owned());
    for (query, statuses) in [
        (everything(), &[500, 200][..]),
        (
            SampleQuery {
                from_ms: NOW_MS,
                ..everything()
            },
            &[500],
        ),
        (
            SampleQuery {
                to_ms: Some(NOW_MS),
                ..everything()
            },
            &[200],
        ),
        (
            SampleQuery {
                endpoint: text("/users/{id}"),
                ..everything()
            },
            &[500],
        ),
        (
            SampleQuery {
                host: text("users:80/"),
                ..everything()
            },
            &[500],
        ),
        (
            SampleQuery {
                method: text("post"),
                ..everything()
            },
            &[500],
        ),
        (
            SampleQuery {
                only_failed: true,
                ..everything()
            },
            &[500],
        ),
        (
            SampleQuery {
                only_slow: true,
                ..everything()
            },
            &[200],
        ),
        (
            SampleQuery {
                request_id: text("req-1"),
                ..everything()
            },
            &[500],
        ),
        (
            SampleQuery {
                request_id: text("abc"),
                ..everything()
            },
            &[500],
        ),
        (
            SampleQuery {
                request_id: text("req"),
                ..everything()
            },
            &[],
        ),
        (
            SampleQuery {
                text: text("::ffff:10.0.0.7"),
                ..everything()
            },
            &[500],
        ),
        (
            SampleQuery {
                text: text("ada"),
                ..everything()
            },
            &[500],
        ),
        (
            SampleQuery {
                text: text("10.0.0.7"),
                ..everything()
            },
            &[500],
        ),
    ] {
        let found: Vec<_> = buffer
            .search(&query, NOW_MS)
            .samples
            .iter()
            .map(|it| it.status)
            .collect();
        assert_eq!(found, statuses, "{query:?}");
    }
}

#[test]
fn failures_are_counted_by_cause_and_minute_and_the_oldest_cause_is_evicted() {
    let mut buffer = SampleBuffer::default();
    for (kind, minute) in [
        (FailureKind::Tls, 0),
        (FailureKind::Reset, 1),
        (FailureKind::Reset, 1),
        (FailureKind::Reset, 5),
    ] {
        buffer
            .failures
            .count("/a", &failed_call("h", kind), NOW_MS + minute * MINUTE_MS);
    }
    let counts = |buffer: &SampleBuffer, to_ms| -> Vec<_> {
        let query = SampleQuery {
            to_ms,
            host: Some("h".into()),
            ..everything()
        };
        buffer
            .search(&query, NOW_MS)
            .failures
            .iter()
            .map(|it| (it.cause.failure.unwrap().name(), it.count))
            .collect()
    };
    assert_eq!(counts(&buffer, None), [("reset", 3), ("tls", 1)]);
    assert_eq!(
        counts(&buffer, Some(NOW_MS + 2 * MINUTE_MS)),
        [("reset", 2), ("tls", 1)]
    );
    for number in 1..MAX_FAILURE_HISTORIES {
        buffer.failures.count(
            "/a",
            &failed_call(&number.to_string(), FailureKind::Dns),
            NOW_MS + 6 * MINUTE_MS,
        );
    }
    assert_eq!(counts(&buffer, None), [("reset", 3)]);
}

#[test]
fn a_sample_takes_the_logged_errors_of_its_endpoint_that_are_closest_in_time() {
    let mut matcher = LogMatcher::default();
    matcher.add_error("/a", logged("earlier", FailureKind::Dns), NOW_MS - 100);
    matcher.add_error("/b", logged("other endpoint", FailureKind::Dns), NOW_MS);
    matcher.add_error("/c", logged("too early", FailureKind::Dns), NOW_MS - 251);
    matcher.add_sample(sample("/a", 500, NOW_MS));
    matcher.add_sample(sample("/c", 500, NOW_MS));
    assert_eq!(matcher.pop_matched(NOW_MS + 10), None);
    for host in ["first", "second", "second"] {
        matcher.add_error("/a", logged(host, FailureKind::Refused), NOW_MS + 20);
    }
    let mut hosts = || -> Vec<_> {
        matcher
            .pop_matched(NOW_MS + 300)
            .unwrap()
            .sample
            .backends
            .into_iter()
            .map(|it| it.host)
            .collect()
    };
    assert_eq!(hosts(), ["first", "second"]);
    assert_eq!(hosts(), [""; 0]);
}

#[test]
fn a_failure_kind_has_one_name_and_an_unknown_name_is_other() {
    for (index, kind) in FailureKind::ALL.into_iter().enumerate() {
        assert_eq!(
            (serde_json::json!(kind), kind as usize),
            (kind.name().into(), index)
        );
    }
    assert_eq!(
        serde_json::from_str::<FailureKind>("\"new\"").unwrap(),
        FailureKind::Other
    );
}

fn logged(host: &str, kind: FailureKind) -> LoggedFailure {
    LoggedFailure {
        call: failed_call(host, kind),
        is_ambiguous: false,
    }
}

#[test]
fn an_ambiguous_error_counts_only_with_a_failed_request_even_if_samples_are_off() {
    let sampler = RequestSampler::default();
    sampler.enable(SampleOptions {
        detail: SampleDetail::Off,
        slow_threshold: Duration::MAX,
    });
    for endpoint in ["/rejected", "/failed"] {
        let failure = LoggedFailure {
            is_ambiguous: true,
            ..logged("h", FailureKind::Undecodable)
        };
        sampler
            .state
            .lock()
            .matcher
            .add_error(endpoint, failure, NOW_MS);
    }
    sampler.record(sample("/rejected", 400, NOW_MS), false);
    sampler.record(sample("/failed", 500, NOW_MS), true);
    assert_eq!(sampler.archive().samples, []);
    assert_eq!(sampler.failure_totals().map(|it| it.1).sum::<u64>(), 1);
}
