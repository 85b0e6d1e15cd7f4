//! What the managers say of a fleet's nodes by DNS. Pure.
//!
//! `FLEET.nodes.krakend` has the addresses of the nodes that take traffic, `_gateway._tcp.FLEET.nodes.krakend` their ports
//! as well, `ID.FLEET.nodes.krakend` one node's address.

use std::net::SocketAddr;

use hickory_proto::rr::RecordType::{self, A, AAAA, ANY, SOA, SRV};
use krakend_domain::{ClusterState, FleetName, NodeRecord, NodeState};

use super::message::{Answer, Code, Question, Record, Zone};

const ZONE: [&str; 2] = ["nodes", "krakend"];
const SERVICE: [&str; 2] = ["_gateway", "_tcp"];
/// A node that comes or goes is to be noticed soon.
const TTL_S: u32 = 1;

/// The answer to a question; `turn` says which node is named first, `serial` how new the state is.
pub fn answer(state: &ClusterState, serial: u32, question: &Question, turn: usize) -> Answer {
    let name = ZONE.map(str::to_owned).to_vec();
    let zone = Zone { name, serial };
    let answer = |code, records| Answer {
        code,
        records,
        zone: Some(zone.clone()),
        ttl_s: TTL_S,
    };
    let labels: Vec<_> = question.labels.iter().map(String::as_str).collect();
    let Some(below) = labels.strip_suffix(&ZONE) else {
        return Answer {
            zone: None,
            ..answer(Code::Refused, Vec::new())
        };
    };
    if question.edns.is_some_and(|version| version > 0) {
        return answer(Code::BADVERS, Vec::new());
    }
    match records(state, below, question, turn) {
        Some(records) => answer(Code::NoError, records),
        None if below.is_empty() => {
            let own = wants(question, SOA).then(|| Record::Zone(zone.clone()));
            answer(Code::NoError, own.into_iter().collect())
        }
        None => answer(Code::NXDomain, Vec::new()),
    }
}

/// What is below the zone; `None` where there is no such name.
fn records(
    state: &ClusterState,
    below: &[&str],
    question: &Question,
    turn: usize,
) -> Option<Vec<Record>> {
    let (fleet, asked) = match below {
        [service, protocol, fleet] if [*service, *protocol] == SERVICE => (fleet, Asked::Services),
        // There is something below it, so it is there (RFC 8020).
        [protocol, fleet] if *protocol == SERVICE[1] => (fleet, Asked::Nothing),
        [id, fleet] => (fleet, Asked::Node(id)),
        [fleet] => (fleet, Asked::Addresses),
        _ => return None,
    };
    let fleet = fleet.parse::<FleetName>().ok();
    let fleet = fleet.filter(|name| state.fleet(name).is_some())?;
    let nodes = serving(state, &fleet);
    let address = |address: &SocketAddr| {
        let kind = if address.is_ipv4() { A } else { AAAA };
        wants(question, kind).then(|| Record::Address(address.ip()))
    };
    let mut records: Vec<_> = match asked {
        Asked::Nothing => Vec::new(),
        Asked::Node(id) => {
            let (_, found) = nodes.iter().find(|(node, _)| label(node) == id)?;
            address(found).into_iter().collect()
        }
        Asked::Addresses => nodes.iter().filter_map(|(_, it)| address(it)).collect(),
        Asked::Services if !wants(question, SRV) => Vec::new(),
        // Always in one order: where an answer has no room for all, it is the same that are left out.
        Asked::Services => return Some(services(&nodes, &fleet)),
    };
    // Who takes the first of them should not always meet the same node.
    if !records.is_empty() {
        let first = turn % records.len();
        records.rotate_left(first);
    }
    Some(records)
}

fn services(nodes: &[(&NodeRecord, SocketAddr)], fleet: &FleetName) -> Vec<Record> {
    let service = |(node, address): &(&NodeRecord, SocketAddr)| Record::Service {
        port: address.port(),
        target: target(node, fleet),
        address: address.ip(),
    };
    nodes.iter().map(service).collect()
}

enum Asked<'a> {
    Services,
    Addresses,
    Node(&'a str),
    Nothing,
}

fn wants(question: &Question, kind: RecordType) -> bool {
    question.kind == kind || question.kind == ANY
}

/// Nodes that take traffic. One that is unreachable for the managers may well serve: who sends it traffic checks it.
fn serving<'a>(state: &'a ClusterState, fleet: &FleetName) -> Vec<(&'a NodeRecord, SocketAddr)> {
    let nodes = state.nodes_of(fleet).filter(|node| {
        let runs = matches!(node.state, NodeState::Active | NodeState::Unreachable);
        runs && state.draining(node.id).is_none()
    });
    let found = nodes.filter_map(|node| Some((node, node.gateway_address.parse().ok()?)));
    found.collect()
}

fn label(node: &NodeRecord) -> String {
    node.id.0.simple().to_string()
}

fn target(node: &NodeRecord, fleet: &FleetName) -> Vec<String> {
    let mut labels = vec![label(node), fleet.to_string()];
    labels.extend(ZONE.map(str::to_owned));
    labels
}

#[cfg(test)]
mod tests {
    use krakend_domain::GatewayKind;

    use super::*;
    use crate::{dns::message::MAX_QUESTION, tested::Group};

    fn ask(labels: &str, kind: RecordType) -> Question {
        let mut bytes = vec![0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        for label in labels.split('.') {
            bytes.push(label.len() as u8);
            bytes.extend(label.bytes());
        }
        bytes.push(0);
        bytes.extend([u16::from(kind).to_be_bytes(), 1u16.to_be_bytes()].concat());
        assert!(bytes.len() < MAX_QUESTION);
        Question::read(&bytes).expect("a question")
    }

    #[test]
    fn a_name_is_there_when_something_is_below_it() {
        let group = Group::begun(GatewayKind::Embedded);
        let code = |name: &str| answer(&group.state, 1, &ask(name, SRV), 0).code;
        for there in [
            "nodes.krakend",
            "default.nodes.krakend",
            "_tcp.default.nodes.krakend",
            "_gateway._tcp.default.nodes.krakend",
        ] {
            assert_eq!(code(there), Code::NoError, "{there}");
        }
        for missing in [
            "nope.nodes.krakend",
            "_tcp.nope.nodes.krakend",
            "_udp.default.nodes.krakend",
            "_http._tcp.default.nodes.krakend",
        ] {
            assert_eq!(code(missing), Code::NXDomain, "{missing}");
        }
        assert_eq!(code("example.org"), Code::Refused);
    }

    #[test]
    fn the_zone_is_told_where_it_is_asked_for() {
        let group = Group::begun(GatewayKind::Embedded);
        let asked = answer(&group.state, 9, &ask("nodes.krakend", SOA), 0);
        assert!(matches!(&asked.records[..], [Record::Zone(zone)] if zone.serial == 9));
    }
}
