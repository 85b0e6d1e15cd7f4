//! What a version did to the requests.

use std::sync::Arc;

use super::*;
use crate::{Command, Digest, Publication, VersionRecord};

/// Versions serve these endpoints, by the first byte of their digest.
fn endpoints(version: &VersionRecord) -> Option<Arc<Endpoints>> {
    let paths: &[&str] = match version.digest.0[0] {
        1 => &["/a", "/b"],
        2 => &["/new"],
        3 => &["/b"],
        _ => return None,
    };
    let methods = std::collections::BTreeSet::from(["GET".to_owned()]);
    let all = paths.iter().map(|path| ((*path).into(), methods.clone()));
    Some(Arc::new(all.collect()))
}

fn health(group: &Group) -> Health {
    let limits = HealthLimits::default();
    examine(&group.state, &limits, &endpoints, group.now)
}

/// Version with which it began, and what.
fn found(group: &Group) -> Vec<(Option<u64>, Symptom)> {
    let all = health(group).findings.into_iter();
    all.map(|it| (it.version, it.symptom)).collect()
}

fn back(group: &Group) -> Option<u64> {
    health(group).back.values().next().copied()
}

/// Whether the newest version serves well.
fn is_well(group: &Group) -> bool {
    !health(group).well.is_empty()
}

/// Publishes this content, which node 1 takes or refuses; minutes begin with it.
fn publish(group: &mut Group, content: u8, refusal: Option<&str>) {
    let fleet = FleetName::default_fleet();
    let newest = group.state.newest_version(&fleet);
    let parent = newest.map(|it| it.digest);
    let digest = Digest([content; 32]);
    group.apply(Command::Publish(Publication {
        fleet: fleet.clone(),
        parent,
        digest,
        body: vec![content].into(),
        size_bytes: 1,
        author: "maria".into(),
        message: String::new(),
    }));
    let fleet = group.state.fleet(&fleet).expect("a fleet").clone();
    group.apply(Command::AcknowledgeVersion {
        node_id: id(1),
        epoch: group.state.meta().epoch,
        generation: fleet.generation,
        number: fleet.newest,
        digest,
        rendered: digest,
        refusal: refusal.map(Into::into),
    });
}

/// Both nodes count so in each of some minutes.
fn serve(group: &mut Group, minutes: u64, rows: &[(&str, u16, u64)]) {
    for _ in 0..minutes {
        for node in 1..=2 {
            let rows = rows.iter();
            let rows = rows.map(|(path, status, count)| endpoint(path, &[(*status, *count)], &[]));
            let sample = sample(group.now, rows.collect());
            group.send(node, sample);
        }
        group.pass(MINUTE_MS);
    }
}

/// v1 has answered for some minutes.
fn served_well() -> Group {
    let mut group = Group::begun();
    publish(&mut group, 1, None);
    serve(&mut group, 8, &[("/a", 200, 50), ("/b", 200, 10)]);
    group
}

#[test]
fn a_version_without_the_endpoints_in_use_is_an_outage_and_the_one_before_is_offered() {
    let mut group = served_well();
    assert_eq!((found(&group), back(&group)), (Vec::new(), None));
    publish(&mut group, 2, None);
    serve(&mut group, 2, &[("/a", 404, 50), ("/b", 404, 10)]);
    let gone = |requests| Symptom::Gone {
        requests,
        missed: requests,
        worst: ("/a".into(), "GET".into()),
    };
    assert_eq!(found(&group), [(Some(2), gone(120))]);
    assert_eq!(back(&group), Some(1));

    // An attempt to mend it that mends nothing is no version to go back to.
    publish(&mut group, 4, None);
    serve(&mut group, 3, &[("/a", 404, 50), ("/b", 404, 10)]);
    assert!(matches!(
        found(&group)[..],
        [(Some(2), Symptom::Refused { whole: true, .. })]
    ));
    assert_eq!(back(&group), Some(1));

    publish(&mut group, 1, None);
    serve(&mut group, 2, &[("/a", 200, 50), ("/b", 200, 10)]);
    assert_eq!(found(&group), []);
    assert_eq!(back(&group), None, "v1 is what serves, the others were bad");
}

/// Nodes that are started anew have forgotten what an earlier version had, and an operator starts them anew first of all.
#[test]
fn an_outage_stays_one_when_the_nodes_are_started_anew() {
    let mut group = served_well();
    publish(&mut group, 2, None);
    serve(&mut group, 2, &[("/a", 404, 50), ("/b", 404, 10)]);
    serve(&mut group, 4, &[("(no route)", 404, 60)]);
    let all = found(&group);
    let whole = all
        .iter()
        .find(|(_, it)| matches!(it, Symptom::Refused { whole: true, .. }));
    assert_eq!(whole.map(|(version, _)| *version), Some(Some(2)), "{all:?}");
    serve(&mut group, 30, &[("(no route)", 404, 60)]);
    let all = found(&group);
    assert!(
        matches!(all[..], [(Some(2), Symptom::Refused { whole: true, .. })]),
        "{all:?}"
    );
}

#[test]
fn an_endpoint_that_is_gone_has_no_alarm_of_its_own_any_more() {
    let mut group = served_well();
    serve(&mut group, 1, &[("/a", 503, 50), ("/b", 200, 500)]);
    assert_eq!(found(&group).len(), 1);
    publish(&mut group, 3, None);
    serve(&mut group, 1, &[("/b", 200, 9_000)]);
    assert_eq!(found(&group), []);
}

#[test]
fn a_few_clients_that_never_learn_are_told_for_an_hour() {
    let mut group = served_well();
    publish(&mut group, 3, None);
    let rows = [("/a", 404, 3), ("/b", 200, 1_000)];
    serve(&mut group, 5, &rows);
    let told = |group: &Group| matches!(found(group)[..], [(Some(2), Symptom::Gone { .. })]);
    assert!(told(&group), "{:?}", found(&group));
    serve(&mut group, 60, &rows);
    assert_eq!(found(&group), []);
}

#[test]
fn requests_that_a_version_refuses_are_told_and_those_of_an_attacker_are_not() {
    let mut group = served_well();
    publish(&mut group, 5, None);
    // Somebody tries passwords and paths, and everybody else is served.
    let attack = [
        ("/a", 200, 50),
        ("/b", 200, 10),
        ("/b", 401, 5_000),
        ("(no route)", 404, 9_000),
    ];
    serve(&mut group, 3, &attack);
    assert_eq!(found(&group), []);
    assert_eq!(back(&group), Some(1));

    serve(&mut group, 6, &[("/a", 200, 50), ("/b", 200, 10)]);
    publish(&mut group, 6, None);
    serve(&mut group, 3, &[("/a", 200, 500), ("/b", 401, 10)]);
    let refused = Symptom::Refused {
        whole: false,
        endpoint: Some(("/b".into(), "GET".into())),
        requests: 40,
        refused: 40,
    };
    assert_eq!(found(&group), [(Some(3), refused)]);
    assert_eq!(back(&group), Some(2));
}

#[test]
fn steady_traffic_that_stays_away_since_a_version_is_told() {
    let mut group = served_well();
    publish(&mut group, 7, None);
    serve(&mut group, 3, &[]);
    let fallen = Symptom::Fallen {
        before: 120,
        at_present: 0,
    };
    assert_eq!(found(&group), [(Some(2), fallen)]);
    // It served for long before anybody went home.
    let mut group = served_well();
    publish(&mut group, 7, None);
    serve(&mut group, 10, &[("/a", 200, 50), ("/b", 200, 10)]);
    serve(&mut group, 10, &[]);
    assert_eq!(found(&group), []);
}

#[test]
fn failures_name_the_version_with_which_they_began_if_they_began_with_one() {
    let mut group = served_well();
    publish(&mut group, 8, None);
    serve(&mut group, 2, &[("/a", 503, 50), ("/b", 200, 10)]);
    let all = found(&group);
    assert!(
        matches!(all[..], [(Some(2), Symptom::Fleet { .. })]),
        "{all:?}"
    );
    assert_eq!(back(&group), Some(1));
    let mut group = served_well();
    publish(&mut group, 8, None);
    serve(&mut group, 20, &[("/a", 200, 50), ("/b", 200, 10)]);
    serve(&mut group, 2, &[("/a", 503, 50), ("/b", 200, 10)]);
    let all = found(&group);
    assert!(
        matches!(all[..], [(None, Symptom::Fleet { .. })]),
        "{all:?}"
    );
}

#[test]
fn a_version_that_the_gateways_refused_is_none_to_go_back_to() {
    let mut group = served_well();
    publish(&mut group, 9, Some("no such endpoint"));
    serve(&mut group, 3, &[("/a", 200, 50), ("/b", 200, 10)]);
    assert_eq!(back(&group), Some(1), "which the nodes still serve");
    publish(&mut group, 10, None);
    serve(&mut group, 3, &[("/a", 200, 50), ("/b", 200, 10)]);
    assert_eq!((found(&group), back(&group)), (Vec::new(), Some(1)));
}

#[test]
fn the_newest_version_serves_well_once_it_has_answered_and_while_nothing_is_wrong_with_it() {
    let good = [("/a", 200, 50), ("/b", 200, 10)];
    let mut group = served_well();
    assert!(is_well(&group));
    publish(&mut group, 5, None);
    assert!(!is_well(&group), "nobody has asked it yet");
    serve(&mut group, 3, &good);
    assert!(is_well(&group));
    serve(&mut group, 9, &good);
    serve(&mut group, 6, &[("/a", 503, 50), ("/b", 200, 10)]);
    assert!(!is_well(&group), "it fails, whoever is to blame");

    // Few of the requests are for what is gone, and somebody misses it.
    let mut group = served_well();
    publish(&mut group, 3, None);
    serve(&mut group, 5, &[("/a", 404, 3), ("/b", 200, 1_000)]);
    assert!(!is_well(&group));

    let mut group = served_well();
    publish(&mut group, 9, Some("no such endpoint"));
    serve(&mut group, 3, &good);
    assert!(!is_well(&group), "a gateway refuses it");
}
