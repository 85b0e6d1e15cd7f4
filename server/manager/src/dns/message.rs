//! Parses DNS queries and encodes responses, truncating those that exceed the size limit. Does no I/O.

use std::net::IpAddr;

pub use hickory_proto::op::ResponseCode as Code;
use hickory_proto::{
    ProtoError,
    op::{Edns, Header, HeaderCounts, Message, MessageType, Metadata, OpCode, Query},
    rr::{self, DNSClass, Name, RData, RecordType, rdata},
    serialize::binary::{BinDecodable, BinEncodable, BinEncoder, NameEncoding},
};

/// Maximum size of an accepted query.
pub const MAX_QUERY_BYTES: usize = 1_232;
/// Size of the DNS header, and therefore the offset of the query name.
const HEADER_BYTES: usize = 12;
/// A compression pointer has 14 bits, so it can only refer to names below this offset.
const POINTER_OFFSET_LIMIT: usize = 0x4000;

/// A parsed DNS query with exactly one question.
#[derive(Clone, Debug)]
pub struct DnsRequest {
    metadata: Metadata,
    query: Query,
    /// The labels of the query name, in lower case.
    pub labels: Vec<String>,
    pub kind: RecordType,
    /// The largest response that the client accepts over UDP.
    pub max_bytes: usize,
    /// The client's EDNS version. A client without EDNS must get a response without it (RFC 6891).
    pub edns: Option<u8>,
}

/// One resource record in the answer section of a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DnsRecord {
    Address(IpAddr),
    /// An SRV record. The target's address goes into the additional section.
    Service {
        port: u16,
        target: Vec<String>,
        address: IpAddr,
    },
    /// The zone's SOA record.
    Zone(DnsZone),
}

/// The data of the zone's SOA record (RFC 1035, 3.3.13). Empty responses carry it too, to set the negative caching TTL (RFC
/// 2308).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsZone {
    pub name: Vec<String>,
    pub serial: u32,
}

/// The response to one DNS query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsResponse {
    pub code: Code,
    pub records: Vec<DnsRecord>,
    /// `None` if the query name is outside this server's zone.
    pub zone: Option<DnsZone>,
    /// How long the response may be cached, in seconds.
    pub ttl_s: u32,
}

impl DnsRequest {
    /// `None` for anything but one query in the Internet class.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let message = Message::from_vec(bytes).ok()?;
        let ([query], metadata) = (&message.queries[..], message.metadata) else {
            return None;
        };
        let is_plain = metadata.message_type == MessageType::Query
            && metadata.op_code == OpCode::Query
            && query.query_class == DNSClass::IN
            && message.answers.is_empty()
            && message.authorities.is_empty();
        let lower = |label| String::from_utf8_lossy(label).to_ascii_lowercase();
        is_plain.then(|| Self {
            metadata,
            query: query.clone(),
            labels: query.name.iter().map(lower).collect(),
            kind: query.query_type,
            max_bytes: message.max_payload().into(),
            edns: message.edns.as_ref().map(Edns::version),
        })
    }
}

/// Builds the error response for a query that cannot be parsed. `None` if the header is unreadable too, or is that of a response.
pub fn error_response(bytes: &[u8]) -> Option<Vec<u8>> {
    let request = Header::from_bytes(bytes).ok()?.metadata;
    let code = match (request.message_type, request.op_code) {
        // Responding to a response could cause an endless loop.
        (MessageType::Response, _) => return None,
        (_, OpCode::Query) => Code::FormErr,
        _ => Code::NotImp,
    };
    Message::error_msg(request.id, request.op_code, code)
        .to_vec()
        .ok()
}

impl DnsResponse {
    /// Encodes the response in at most `limit` bytes. If answer records do not fit, it is marked as truncated so that the client
    /// retries over TCP. Additional address records are dropped silently (RFC 2181, 9), because the client can query them
    /// separately.
    pub fn encode(&self, request: &DnsRequest, limit: usize) -> Result<Vec<u8>, ProtoError> {
        let mut metadata = Metadata::response_from_request(&request.metadata);
        metadata.authoritative = self.zone.is_some();
        metadata.response_code = self.code;
        let options = match request.edns {
            Some(_) => self.encode_edns()?,
            None => Vec::new(),
        };
        let mut counts = HeaderCounts {
            queries: 1,
            answers: 0,
            authorities: 0,
            additionals: request.edns.is_some().into(),
        };
        let mut out = [vec![0; HEADER_BYTES], request.query.to_bytes()?].concat();
        // Appends a record if it fits, and returns its end offset.
        let mut add = |record: Vec<u8>| {
            (out.len() + record.len() + options.len() <= limit).then(|| {
                out.extend(record);
                out.len()
            })
        };
        let mut hosts = Vec::new();
        for record in &self.records {
            let Some(end) = add(self.encode_with_pointer(HEADER_BYTES, self.record_data(record)?)?)
            else {
                metadata.truncation = true;
                break;
            };
            counts.answers += 1;
            if let DnsRecord::Service {
                target, address, ..
            } = record
            {
                // The host's name is the record's last field.
                let host = name(target)?;
                hosts.push((end - host.to_bytes()?.len(), host, RData::from(*address)));
            }
        }
        if let Some(zone) = self.zone.as_ref().filter(|_| counts.answers == 0) {
            let record = self.encode_record(name(&zone.name)?, self.soa_data(zone)?)?;
            counts.authorities = add(record).is_some().into();
        }
        for (offset, host, address) in hosts {
            let record = if offset < POINTER_OFFSET_LIMIT {
                self.encode_with_pointer(offset, address)?
            } else {
                self.encode_record(host, address)?
            };
            if add(record).is_none() {
                break;
            }
            counts.additionals += 1;
        }
        out.extend(options);
        out[..HEADER_BYTES].copy_from_slice(&Header { metadata, counts }.to_bytes()?);
        Ok(out)
    }

    fn encode_edns(&self) -> Result<Vec<u8>, ProtoError> {
        let mut edns = Edns::new();
        edns.set_max_payload(MAX_QUERY_BYTES as u16);
        edns.set_rcode_high(self.code.high());
        rr::Record::from(&edns).to_bytes()
    }

    fn record_data(&self, record: &DnsRecord) -> Result<RData, ProtoError> {
        Ok(match record {
            DnsRecord::Address(address) => RData::from(*address),
            // All nodes have the same priority and weight.
            DnsRecord::Service { port, target, .. } => {
                RData::SRV(rdata::SRV::new(1, 10, *port, name(target)?))
            }
            DnsRecord::Zone(zone) => self.soa_data(zone)?,
        })
    }

    fn soa_data(&self, zone: &DnsZone) -> Result<RData, ProtoError> {
        let name = name(&zone.name)?;
        // Refresh, retry and expire are for secondary servers, of which there are none.
        let soa = rdata::SOA::new(name.clone(), name, zone.serial, 60, 60, 86_400, self.ttl_s);
        Ok(RData::SOA(soa))
    }

    fn encode_record(&self, name: Name, data: RData) -> Result<Vec<u8>, ProtoError> {
        let mut bytes = Vec::new();
        let mut encoder = BinEncoder::new(&mut bytes);
        encoder.set_name_encoding(NameEncoding::Uncompressed);
        rr::Record::from_rdata(name, self.ttl_s, data).emit(&mut encoder)?;
        Ok(bytes)
    }

    /// Encodes a record whose name is a compression pointer to `offset`. Hickory compresses only the first 120 names, which would
    /// push the nodes of a large fleet out of the response.
    fn encode_with_pointer(&self, offset: usize, data: RData) -> Result<Vec<u8>, ProtoError> {
        let pointer = (0xC000 | offset as u16).to_be_bytes();
        // Replace the root name, which is one byte, with the pointer.
        Ok([&pointer, &self.encode_record(Name::root(), data)?[1..]].concat())
    }
}

fn name(labels: &[impl AsRef<[u8]>]) -> Result<Name, ProtoError> {
    Name::from_labels(labels.iter().map(AsRef::as_ref))
}

#[cfg(test)]
mod tests {
    use super::{RecordType::SRV, *};

    const PLAIN_BYTES: usize = 512;

    fn encode_query(labels: &[&str], kind: RecordType, edns: Option<u16>) -> Vec<u8> {
        let mut message = Message::new(0xABCD, MessageType::Query, OpCode::Query);
        message.metadata.recursion_desired = true;
        message.add_query(Query::query(name(labels).expect("a name"), kind));
        message.edns = edns.map(|size| Edns::new().set_max_payload(size).clone());
        message.to_vec().expect("written")
    }

    fn encode_checked(response: &DnsResponse, request: &DnsRequest, limit: usize) -> Vec<u8> {
        let bytes = response.encode(request, limit).expect("written");
        Message::from_vec(&bytes).expect("a message");
        bytes
    }

    fn zone() -> DnsZone {
        DnsZone {
            name: vec!["nodes".into()],
            serial: 7,
        }
    }

    fn services(count: u8) -> DnsResponse {
        let record = |number| DnsRecord::Service {
            port: 8080,
            target: vec![format!("node-{number}"), "nodes".into()],
            address: IpAddr::from([10, 0, 0, number]),
        };
        DnsResponse {
            code: Code::NoError,
            records: (0..count).map(record).collect(),
            zone: Some(zone()),
            ttl_s: 1,
        }
    }

    #[test]
    fn a_question_is_read_and_its_answer_repeats_it() {
        let bytes = encode_query(&["_Gateway", "_tcp", "default"], SRV, Some(8_192));
        let request = DnsRequest::parse(&bytes).expect("a question");
        assert_eq!(request.labels, ["_gateway", "_tcp", "default"]);
        assert_eq!((request.kind, request.max_bytes), (SRV, 8_192));
        let out = encode_checked(&services(2), &request, request.max_bytes);
        assert_eq!(&out[..4], [0xAB, 0xCD, 0x85, 0]);
        assert_eq!(&out[4..12], [0, 1, 0, 2, 0, 0, 0, 3]);
        assert!(out[12..].starts_with(&bytes[12..bytes.len() - 11]));
        // The message ends with the last host's address and the EDNS record: 1,232 bytes, version 0.
        let (hosts, options) = out.split_at(out.len() - 11);
        assert!(hosts.ends_with(&[10, 0, 0, 1]));
        assert_eq!(options, [0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 0]);
    }

    #[test]
    fn records_that_do_not_fit_are_omitted_and_the_response_is_marked_truncated() {
        let bytes = encode_query(&["a"], SRV, None);
        let request = DnsRequest::parse(&bytes).expect("a question");
        assert_eq!(request.max_bytes, PLAIN_BYTES);
        let out = encode_checked(&services(100), &request, request.max_bytes);
        assert!(out.len() <= PLAIN_BYTES);
        assert_eq!(out[2] & 0x02, 0x02, "cut");
        let whole = encode_checked(&services(100), &request, usize::from(u16::MAX));
        assert_eq!(whole[2] & 0x02, 0);
        assert_eq!(&whole[6..8], [0, 100]);
    }

    #[test]
    fn an_empty_response_has_the_zone_s_soa_and_ttl() {
        let bytes = encode_query(&["a", "nodes"], SRV, None);
        let request = DnsRequest::parse(&bytes).expect("a question");
        let response = DnsResponse {
            code: Code::NXDomain,
            records: Vec::new(),
            ..services(0)
        };
        let out = encode_checked(&response, &request, request.max_bytes);
        assert_eq!(&out[2..12], [0x85, 3, 0, 1, 0, 0, 0, 1, 0, 0]);
        assert!(out.ends_with(&[0, 0, 0, 1]), "the time for which it holds");
        let elsewhere = DnsResponse {
            zone: None,
            code: Code::Refused,
            ..response
        };
        let out = encode_checked(&elsewhere, &request, request.max_bytes);
        assert_eq!(&out[2..12], [0x81, 5, 0, 1, 0, 0, 0, 0, 0, 0]);
    }

    #[test]
    fn no_name_is_repeated_in_the_answer_for_a_large_fleet() {
        let request = DnsRequest::parse(&encode_query(&["fleet"], SRV, None)).expect("a question");
        let bytes = encode_checked(&services(250), &request, 65_535);
        let occurrences = |needle: &[u8]| {
            bytes
                .windows(needle.len())
                .filter(|it| *it == needle)
                .count()
        };
        assert_eq!((occurrences(b"fleet"), occurrences(b"node-249")), (1, 1));
        let message = Message::from_vec(&bytes).expect("a message");
        assert_eq!(
            message.additionals[249].to_string(),
            "node-249.nodes. 1 IN A 10.0.0.249"
        );
    }

    #[test]
    fn addresses_are_left_out_before_services_are() {
        let request = DnsRequest::parse(&encode_query(&["a"], SRV, None)).expect("a question");
        let whole = encode_checked(&services(10), &request, 10_000);
        let fewer = encode_checked(&services(10), &request, whole.len() - 20);
        assert_eq!(whole[6..8], fewer[6..8]);
        assert_eq!((whole[11], fewer[11], fewer[2] & 0x02), (10, 8, 0));
    }

    #[test]
    fn no_prefix_and_no_flipped_byte_of_a_question_does_harm() {
        let bytes = encode_query(&["_gateway", "_tcp", "default"], SRV, Some(1_232));
        let many = services(200);
        for length in 0..bytes.len() {
            let _ = DnsRequest::parse(&bytes[..length]);
            let _ = error_response(&bytes[..length]);
        }
        for index in 0..bytes.len() {
            for flip in 1..=255 {
                let mut bytes = bytes.clone();
                bytes[index] ^= flip;
                if let Some(request) = DnsRequest::parse(&bytes) {
                    let limit = request.max_bytes;
                    assert!(many.encode(&request, limit).expect("written").len() <= limit.max(600));
                }
            }
        }
        let mut response = bytes;
        response[2] |= 0x80;
        assert!(DnsRequest::parse(&response).is_none());
        assert_eq!(error_response(&response), None, "no answer to an answer");
    }
}
