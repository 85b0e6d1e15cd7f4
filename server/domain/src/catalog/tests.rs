use std::collections::BTreeMap;

use bytes::Bytes;

use super::*;
use crate::series::tests::{TestCluster, endpoint as endpoint_sample, sample};
use crate::{ClusterState, DAY_MS, HOUR_MS, MINUTE_MS, OTHER_SERIES, VersionPublication};

fn fleet() -> FleetName {
    FleetName::default_fleet()
}

fn endpoint(path: &str) -> CountedEndpoint {
    CountedEndpoint::new("GET", path)
}

/// The document lists its endpoints as `PATH=DIGIT`, where the digit stands for the definition.
fn publish(cluster: &mut TestCluster, author: &str, document: &str) {
    cluster.apply(Command::opt_out_of_default_policy(fleet()));
    let newest = cluster.state.versions(&fleet()).next();
    let number = newest.map_or(0, |version| version.number) + 1;
    let parent = newest.map(|version| version.digest);
    cluster.apply(Command::Publish(VersionPublication {
        fleet: fleet(),
        parent,
        digest: Digest([number as u8; 32]),
        body: Bytes::from(document.to_owned()),
        size_bytes: document.len() as u64,
        author: author.into(),
        message: String::new(),
    }));
}

fn next_commands(state: &ClusterState) -> Option<Vec<CatalogCommand>> {
    let version = state.next_version_to_index(&fleet())?;
    let mut digests = BTreeMap::new();
    for word in std::str::from_utf8(&version.body).unwrap().split(' ') {
        let (path, definition) = word.split_once('=').unwrap();
        digests.insert(endpoint(path), Digest([definition.parse().unwrap(); 32]));
    }
    Some(state.plan_index(&fleet(), version.number, &digests))
}

fn apply_all(cluster: &mut TestCluster, commands: Vec<CatalogCommand>) {
    for command in commands {
        cluster.apply(command.in_fleet(&fleet()));
    }
}

fn index(cluster: &mut TestCluster) {
    while let Some(commands) = next_commands(&cluster.state) {
        apply_all(cluster, commands);
    }
    cluster.state = ClusterState::from_records(cluster.state.records()).unwrap();
}

fn history(cluster: &TestCluster, path: &str) -> Vec<String> {
    let record = cluster.state.endpoint_record(&fleet(), &endpoint(path));
    let describe = |revision: &EndpointRevision| {
        let author = revision
            .origin
            .as_ref()
            .map_or("nobody", |origin| &origin.author);
        format!("{:?} in v{} by {author}", revision.kind, revision.version)
    };
    record.unwrap().revisions.iter().map(describe).collect()
}

fn prune(cluster: &mut TestCluster) {
    cluster.apply(Command::PruneVersions {
        fleet: fleet(),
        keep: 2,
    });
}

#[test]
fn each_version_is_attributed_to_its_author_although_several_came_at_once_and_are_pruned() {
    let mut cluster = TestCluster::bootstrapped();
    publish(&mut cluster, "ada", "/a=1 /b=1");
    publish(&mut cluster, "bob", "/a=2 /b=1");
    publish(&mut cluster, "eve", "/b=1");
    publish(&mut cluster, "ada", "/b=1 /c=1");
    index(&mut cluster);
    prune(&mut cluster);
    assert_eq!(
        history(&cluster, "/a"),
        [
            "Added in v1 by ada",
            "Changed in v2 by bob",
            "Removed in v3 by eve"
        ]
    );
    assert_eq!(history(&cluster, "/b"), ["Added in v1 by ada"]);
    assert_eq!(cluster.state.catalog_progress(&fleet()).changes_after, 0);
}

#[test]
fn what_pruned_versions_did_is_attributed_to_nobody() {
    let mut cluster = TestCluster::bootstrapped();
    for document in ["/a=1", "/a=2", "/a=3", "/a=4", "/a=5"] {
        publish(&mut cluster, "ada", document);
    }
    prune(&mut cluster);
    index(&mut cluster);
    assert_eq!(history(&cluster, "/a"), ["Changed in v5 by ada"]);
    assert_eq!(cluster.state.catalog_progress(&fleet()).changes_after, 4);
}

#[test]
fn a_new_leader_finishes_a_large_version_and_a_stale_plan_changes_nothing() {
    let mut cluster = TestCluster::bootstrapped();
    let words = Vec::from_iter((0..1_200).map(|number| format!("/{number}=1")));
    publish(&mut cluster, "ada", &words.join(" "));
    let stale = next_commands(&cluster.state).unwrap();
    apply_all(&mut cluster, stale[..1].to_vec());
    publish(&mut cluster, "bob", "/0=2");
    index(&mut cluster);
    apply_all(&mut cluster, stale);
    assert_eq!(
        history(&cluster, "/0"),
        ["Added in v1 by ada", "Changed in v2 by bob"]
    );
    assert_eq!(
        history(&cluster, "/999"),
        ["Added in v1 by ada", "Removed in v2 by bob"]
    );
}

#[test]
fn changes_and_removed_endpoints_are_limited() {
    let mut cluster = TestCluster::bootstrapped();
    let words = (0..MAX_REMOVED_ENDPOINTS + 5).map(|number| format!("/{number}=1"));
    publish(&mut cluster, "ada", &Vec::from_iter(words).join(" "));
    for definition in 0..MAX_ENDPOINT_REVISIONS + 5 {
        publish(&mut cluster, "ada", &format!("/a={definition}"));
    }
    index(&mut cluster);
    assert_eq!(history(&cluster, "/a").len(), MAX_ENDPOINT_REVISIONS);
    assert_eq!(
        cluster.state.endpoint_records(&fleet()).count(),
        MAX_REMOVED_ENDPOINTS + 1
    );
}

fn request(cluster: &mut TestCluster, path: &str) {
    let endpoints = vec![endpoint_sample(path, &[(200, 2), (503, 1)], &[5.0])];
    cluster.send(1, sample(cluster.now, endpoints));
}

/// Returns the number of commands.
fn scan(cluster: &mut TestCluster) -> usize {
    let traffic = cluster.state.fleet_traffic(&fleet(), 0, cluster.now);
    let commands = cluster
        .state
        .plan_last_requests(&fleet(), &traffic, cluster.now);
    let count = commands.len();
    apply_all(cluster, commands);
    count
}

#[test]
fn traffic_counts_each_request_once_whether_or_not_its_minute_is_folded() {
    let mut cluster = TestCluster::bootstrapped();
    for requests in (3..=30).step_by(3) {
        request(&mut cluster, "/a");
        let traffic = cluster.state.fleet_traffic(&fleet(), 0, cluster.now);
        let expected = EndpointTraffic {
            requests,
            errors: requests / 3,
            last_ms: Some(cluster.now),
        };
        assert_eq!(traffic.of(&endpoint("/a")), expected);
        cluster.advance(17 * MINUTE_MS);
    }
}

#[test]
fn the_last_request_outlives_the_statistics_and_a_busy_endpoint_is_rarely_written() {
    let mut cluster = TestCluster::bootstrapped();
    let start_ms = cluster.now;
    publish(&mut cluster, "ada", "/a=1");
    index(&mut cluster);
    let mut commands = 0;
    for _ in 0..20 {
        request(&mut cluster, "/a");
        cluster.advance(HOUR_MS);
        commands += scan(&mut cluster);
    }
    assert_eq!(commands, 2);
    for _ in 0..32 {
        cluster.advance(DAY_MS);
        scan(&mut cluster);
    }
    let traffic = cluster.state.fleet_traffic(&fleet(), 0, cluster.now);
    assert_eq!(traffic.of(&endpoint("/a")).last_ms, None);
    let record = cluster
        .state
        .endpoint_record(&fleet(), &endpoint("/a"))
        .unwrap();
    assert_eq!(record.last_request_ms, Some(start_ms + 19 * HOUR_MS));
    assert_eq!(cluster.state.requests_known_since(&fleet()), Some(start_ms));
}

#[test]
fn requests_that_were_summed_as_other_shorten_what_is_known() {
    let mut cluster = TestCluster::bootstrapped();
    scan(&mut cluster);
    cluster.advance(HOUR_MS);
    request(&mut cluster, OTHER_SERIES);
    let end_of_hour_ms = cluster.now + HOUR_MS;
    cluster.advance(3 * HOUR_MS);
    scan(&mut cluster);
    assert_eq!(
        cluster.state.requests_known_since(&fleet()),
        Some(end_of_hour_ms)
    );
}
