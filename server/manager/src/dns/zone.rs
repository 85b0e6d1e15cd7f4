//! Builds the DNS records for a fleet's nodes. Does no I/O.
//!
//! `FLEET.nodes.krakend` has the addresses of the nodes that take traffic, `_gateway._tcp.FLEET.nodes.krakend` has their ports as
//! well, and `ID.FLEET.nodes.krakend` has one node's address.

use std::net::SocketAddr;

use hickory_proto::rr::RecordType::{self, A, AAAA, ANY, SOA, SRV};
use krakend_domain::{ClusterState, ContactLossRules, FleetName, Millis, NodeRecord, NodeState};

use super::message::{Code, DnsRecord, DnsRequest, DnsResponse, DnsZone};

const ZONE: [&str; 2] = ["nodes", "krakend"];
const SERVICE: [&str; 2] = ["_gateway", "_tcp"];
/// The TTL is short so that clients quickly notice nodes that join or leave.
const TTL_S: u32 = 1;

/// The inputs that decide which nodes are listed.
pub struct Zone<'a> {
    pub state: &'a ClusterState,
    pub contact_loss: ContactLossRules,
    pub now: Millis,
}

/// Builds the response to a query. `rotation` selects the node listed first, and `serial` is the zone's serial number.
pub fn respond(
    source: &Zone<'_>,
    serial: u32,
    request: &DnsRequest,
    rotation: usize,
) -> DnsResponse {
    let name = ZONE.map(str::to_owned).to_vec();
    let zone = DnsZone { name, serial };
    let respond = |code, records| DnsResponse {
        code,
        records,
        zone: Some(zone.clone()),
        ttl_s: TTL_S,
    };
    let labels: Vec<_> = request.labels.iter().map(String::as_str).collect();
    let Some(subdomain) = labels.strip_suffix(&ZONE) else {
        return DnsResponse {
            zone: None,
            ..respond(Code::Refused, Vec::new())
        };
    };
    if request.edns.is_some_and(|version| version > 0) {
        return respond(Code::BADVERS, Vec::new());
    }
    match records(source, subdomain, request, rotation) {
        Some(records) => respond(Code::NoError, records),
        None if subdomain.is_empty() => {
            let soa = matches_type(request, SOA).then(|| DnsRecord::Zone(zone.clone()));
            respond(Code::NoError, soa.into_iter().collect())
        }
        None => respond(Code::NXDomain, Vec::new()),
    }
}

/// Returns the records of a name within the zone, or `None` if the name does not exist.
fn records(
    source: &Zone<'_>,
    subdomain: &[&str],
    request: &DnsRequest,
    rotation: usize,
) -> Option<Vec<DnsRecord>> {
    let (fleet, query_target) = match subdomain {
        [service, protocol, fleet] if [*service, *protocol] == SERVICE => {
            (fleet, QueryTarget::Services)
        }
        // This name has descendants, so it exists even without records (RFC 8020).
        [protocol, fleet] if *protocol == SERVICE[1] => (fleet, QueryTarget::EmptyNonTerminal),
        [id, fleet] => (fleet, QueryTarget::Node(id)),
        [fleet] => (fleet, QueryTarget::Addresses),
        _ => return None,
    };
    let fleet = fleet.parse::<FleetName>().ok();
    let fleet = fleet.filter(|name| source.state.fleet(name).is_some())?;
    let nodes = serving_nodes(source, &fleet);
    let address = |address: &SocketAddr| {
        let kind = if address.is_ipv4() { A } else { AAAA };
        matches_type(request, kind).then(|| DnsRecord::Address(address.ip()))
    };
    let mut records: Vec<_> = match query_target {
        QueryTarget::EmptyNonTerminal => Vec::new(),
        QueryTarget::Node(id) => {
            let (_, found) = nodes.iter().find(|(node, _)| label(node) == id)?;
            address(found).into_iter().collect()
        }
        QueryTarget::Addresses => nodes.iter().filter_map(|(_, it)| address(it)).collect(),
        QueryTarget::Services if !matches_type(request, SRV) => Vec::new(),
        // SRV records are not rotated, so that a truncated response always omits the same nodes.
        QueryTarget::Services => return Some(services(&nodes, &fleet)),
    };
    // Rotate the addresses, so that clients that use the first one are spread over the nodes.
    if !records.is_empty() {
        let first = rotation % records.len();
        records.rotate_left(first);
    }
    Some(records)
}

fn services(nodes: &[(&NodeRecord, SocketAddr)], fleet: &FleetName) -> Vec<DnsRecord> {
    let service = |(node, address): &(&NodeRecord, SocketAddr)| DnsRecord::Service {
        port: address.port(),
        target: target(node, fleet),
        address: address.ip(),
    };
    nodes.iter().map(service).collect()
}

enum QueryTarget<'a> {
    Services,
    Addresses,
    Node(&'a str),
    EmptyNonTerminal,
}

fn matches_type(request: &DnsRequest, kind: RecordType) -> bool {
    request.kind == kind || request.kind == ANY
}

/// The nodes that take traffic. Those that are unreachable or cut off are included: they may still be serving, and the load
/// balancer health-checks them.
fn serving_nodes<'a>(source: &Zone<'a>, fleet: &FleetName) -> Vec<(&'a NodeRecord, SocketAddr)> {
    let state = source.state;
    let cut_off = source.contact_loss.cut_off_nodes(state, fleet, source.now);
    let nodes = state.nodes_of(fleet).filter(|node| {
        let is_running = matches!(node.state, NodeState::Active | NodeState::Unreachable);
        (is_running || cut_off.contains_key(&node.id)) && state.draining(node.id).is_none()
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
    use crate::{dns::message::MAX_QUERY_BYTES, test_support::TestGroup};

    fn zone(group: &TestGroup) -> Zone<'_> {
        Zone {
            state: &group.state,
            contact_loss: ContactLossRules {
                grace: std::time::Duration::from_secs(60),
                hold: std::time::Duration::from_secs(3_600),
            },
            now: group.now,
        }
    }

    fn query(labels: &str, kind: RecordType) -> DnsRequest {
        let mut bytes = vec![0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        for label in labels.split('.') {
            bytes.push(label.len() as u8);
            bytes.extend(label.bytes());
        }
        bytes.push(0);
        bytes.extend([u16::from(kind).to_be_bytes(), 1u16.to_be_bytes()].concat());
        assert!(bytes.len() < MAX_QUERY_BYTES);
        DnsRequest::parse(&bytes).expect("a question")
    }

    #[test]
    fn a_name_is_there_when_something_is_below_it() {
        let group = TestGroup::bootstrapped(GatewayKind::Embedded);
        let code = |name: &str| respond(&zone(&group), 1, &query(name, SRV), 0).code;
        for existing in [
            "nodes.krakend",
            "default.nodes.krakend",
            "_tcp.default.nodes.krakend",
            "_gateway._tcp.default.nodes.krakend",
        ] {
            assert_eq!(code(existing), Code::NoError, "{existing}");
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
    fn nodes_that_fell_silent_together_stay_listed_for_the_hold() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        let ids = [crate::test_support::NODE.0.as_u128(), 11, 12]
            .map(|id| krakend_domain::NodeId(uuid::Uuid::from_u128(id)));
        for node_id in ids {
            group.apply(krakend_domain::Command::RegisterNode(
                krakend_domain::NodeRegistration {
                    node_id,
                    gateway_address: "10.0.0.1:8080".into(),
                    ..crate::test_support::registration(GatewayKind::Embedded)
                },
            ));
            group.apply(krakend_domain::Command::SetNodeState {
                node_id,
                from: NodeState::Active,
                from_since_ms: group.now,
                to: NodeState::Down,
                reason: "a test".into(),
            });
        }
        let listed = |group: &TestGroup| {
            respond(&zone(group), 1, &query("default.nodes.krakend", A), 0)
                .records
                .len()
        };
        assert_eq!(listed(&group), 3);
        group.advance_minutes(60);
        assert_eq!(listed(&group), 0);
    }

    #[test]
    fn an_soa_query_returns_the_zone() {
        let group = TestGroup::bootstrapped(GatewayKind::Embedded);
        let response = respond(&zone(&group), 9, &query("nodes.krakend", SOA), 0);
        assert!(matches!(&response.records[..], [DnsRecord::Zone(zone)] if zone.serial == 9));
    }
}
