//! The last minutes by node, endpoint and backend.

use super::*;
use crate::series::{LiveSample, LiveSeries};

const ROOM: u64 = 64 << 20;

/// A leader that hears what the nodes of a group send.
struct Leader {
    group: Group,
    live: LiveSeries,
}

impl Leader {
    fn elected(max_bytes: u64) -> Self {
        let group = Group::begun();
        let live = LiveSeries::begun(group.now, max_bytes);
        Self { group, live }
    }

    /// A node's sample of ten seconds that end now.
    fn hear(&mut self, node: u128, seq: u64, endpoints: Vec<EndpointSample>) {
        let sample = Sample {
            seq,
            backends: vec![backend(seq, 1)],
            ..sample(self.group.now - LIVE_MS, endpoints)
        };
        self.hear_sample(node, &sample);
    }

    fn hear_sample(&mut self, node: u128, sample: &Sample) {
        let fleet = FleetName::default_fleet();
        let from = (id(node), SampleStream(Uuid::from_u128(node)));
        let samples = [LiveSample::of(sample)];
        self.live.add(self.group.now, &fleet, from, &samples);
    }

    /// The last ten minutes, in steps of ten seconds.
    fn asked(&self) -> StatisticsQuery {
        let now = self.group.now;
        let mut asked = self.group.asked(HOUR_MS);
        let range = (now - 10 * MINUTE_MS, now);
        (asked.from_ms, asked.to_ms, asked.step_ms) =
            plan_step(range, Some(LIVE_MS), now).expect("planned");
        asked
    }

    fn answer(&self, asked: &mut StatisticsQuery) -> StatisticsAnswer {
        assert!(asked.needs_leader());
        asked.fit(&self.group.state, true).expect("answered");
        self.live.steps(asked).answer(&self.group.state, asked)
    }
}

fn by_step(answer: &StatisticsAnswer) -> Vec<u64> {
    let steps = answer.steps.values();
    steps.map(|step| step.merged.requests()).collect()
}

#[test]
fn a_node_an_endpoint_and_a_backend_have_their_own_steps_of_ten_seconds() {
    let mut leader = Leader::elected(ROOM);
    for seq in 1..=3 {
        leader.group.now += LIVE_MS;
        let both = [one("/a", seq), one("/b", 10)].concat();
        leader.hear(1, seq, both);
        leader.hear(2, seq, one("/a", 100));
    }
    let mut of_node = leader.asked();
    of_node.node = Some(id(1));
    let answer = leader.answer(&mut of_node);
    assert_eq!(by_step(&answer), [11, 12, 13]);
    let names = answer.endpoints.iter().map(|row| row.first.as_str());
    assert!(names.eq(["/a", "/b"]));
    assert_eq!(answer.series_step_ms, LIVE_MS);
    assert_eq!(answer.endpoint_series[0].steps.len(), 3);
    assert_eq!(answer.backend_series[0].first, "http://b");
    assert_eq!(answer.process.len(), 3);
    assert_eq!(answer.nodes.len(), 1);

    let mut of_endpoint = leader.asked();
    of_endpoint.endpoint = Some("/a".into());
    let answer = leader.answer(&mut of_endpoint);
    assert_eq!(by_step(&answer), [101, 102, 103]);
    let by_node = answer.nodes.iter().map(|row| row.merged.requests());
    assert!(by_node.eq([36, 300]));
    of_endpoint.node = Some(id(1));
    assert_eq!(by_step(&leader.answer(&mut of_endpoint)), [1, 2, 3]);

    let mut of_backend = leader.asked();
    of_backend.backend = Some("http://b/x".into());
    let answer = leader.answer(&mut of_backend);
    let calls = answer.backend_steps.values();
    let calls = calls.map(|step| step.counter(Cells::CALLS));
    assert!(calls.eq([2, 4, 6]));
}

#[test]
fn what_is_sent_again_counts_once() {
    let mut leader = Leader::elected(ROOM);
    leader.group.now += LIVE_MS;
    for seq in [1, 1, 2, 1, 2] {
        leader.hear(1, seq, one("/a", 5));
    }
    let mut asked = leader.asked();
    asked.node = Some(id(1));
    assert_eq!(by_step(&leader.answer(&mut asked)), [10]);
}

#[test]
fn a_new_leader_tells_nothing_of_before_and_says_from_when_on_it_is_complete() {
    let mut leader = Leader::elected(ROOM);
    // Elected in the middle of ten seconds, of which another may have heard the first part.
    let elected = leader.group.now + 3_000;
    leader.live = LiveSeries::begun(elected, ROOM);
    for seq in 1..=2 {
        leader.group.now += LIVE_MS;
        leader.hear(1, seq, one("/a", seq));
    }
    let mut asked = leader.asked();
    asked.node = Some(id(1));
    let answer = leader.answer(&mut asked);
    assert_eq!(by_step(&answer), [2]);
    assert_eq!(answer.detail_from_ms, Some(START + LIVE_MS));
    assert_eq!(asked.from_ms, START + LIVE_MS, "its rates are of that time");
}

#[test]
fn the_oldest_steps_go_with_time_and_for_lack_of_room() {
    let mut leader = Leader::elected(ROOM);
    for seq in 1..=100 {
        leader.group.now += LIVE_MS;
        leader.hear(1, seq, one("/a", 1));
    }
    let ten_minutes = leader.live.bytes();
    let mut asked = leader.asked();
    asked.node = Some(id(1));
    // The range is widened to whole minutes.
    assert_eq!(leader.answer(&mut asked).total.requests(), 64);

    let room = ten_minutes / 4;
    leader.live = LiveSeries::begun(START, room);
    for seq in 1..=100 {
        leader.group.now += LIVE_MS;
        leader.hear(1, seq, one("/a", 1));
        assert!(leader.live.bytes() <= room);
    }
    let mut asked = leader.asked();
    asked.node = Some(id(1));
    let told = leader.answer(&mut asked).total.requests();
    assert!((10..20).contains(&told), "{told}");
    let covered = (leader.group.now - asked.from_ms) / LIVE_MS;
    assert_eq!(told, covered, "what is told is complete");
}

/// Prints the figure in `server/bench/FIGURES.md`.
#[test]
fn ten_minutes_of_a_hundred_nodes_with_two_hundred_endpoints_fit_into_the_room() {
    let mut leader = Leader::elected(ROOM);
    let status = [(200, 3), (EndpointSample::BYTES_SENT, 4_321)];
    let name = |at: u32| format!("/v1/resource-{at:03}/{{id}}/items");
    let latencies = |at: u32| [1.0, 1.3, 2.1].map(|factor| factor * f64::from(at + 2));
    let endpoints = (0..200).map(|at| endpoint(&name(at), &status, &latencies(at)));
    let backends = (0..200).map(|at| BackendSample {
        host: "http://backend.example.org:8000".into(),
        url_pattern: name(at),
        latency: latency(&latencies(at)),
        ..backend(3, 0)
    });
    let sample = Sample {
        seq: 1,
        backends: backends.collect(),
        ..sample(leader.group.now, endpoints.collect())
    };
    for node in 0..100 {
        leader.hear_sample(node, &sample);
    }
    let ten_minutes = 60 * leader.live.bytes();
    println!("{} MiB", ten_minutes >> 20);
    assert!(ten_minutes <= ROOM, "{ten_minutes}");
}
