//! One DNS question and its answer: what is accepted, and what is left out where the answer has no room. Pure.

use std::net::IpAddr;

pub use hickory_proto::op::ResponseCode as Code;
use hickory_proto::{
    ProtoError,
    op::{Edns, Header, HeaderCounts, Message, MessageType, Metadata, OpCode, Query},
    rr::{self, DNSClass, Name, RData, RecordType, rdata},
    serialize::binary::{BinDecodable, BinEncodable, BinEncoder, NameEncoding},
};

/// Longest question that is read.
pub const MAX_QUESTION: usize = 1_232;
/// The question's name follows the header.
const HEADER: usize = 12;
/// A pointer to an earlier name has 14 bits.
const POINTER_REACH: usize = 0x4000;

/// One question.
#[derive(Clone, Debug)]
pub struct Question {
    metadata: Metadata,
    query: Query,
    /// Lower-case labels.
    pub labels: Vec<String>,
    pub kind: RecordType,
    /// The longest answer that the asker takes over UDP.
    pub max_bytes: usize,
    /// The version of EDNS that the asker speaks. Who has none must not be answered with it (RFC 6891).
    pub edns: Option<u8>,
}

/// One record of an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    Address(IpAddr),
    /// A port on a host, and the host's address beside it.
    Service {
        port: u16,
        target: Vec<String>,
        address: IpAddr,
    },
    /// The zone itself.
    Zone(Zone),
}

/// What is said of the zone (RFC 1035, 3.3.13), also where there is no answer: for so long that may be kept (RFC 2308).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Zone {
    pub name: Vec<String>,
    pub serial: u32,
}

/// An answer to one question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub code: Code,
    pub records: Vec<Record>,
    /// Absent where the name is of no zone here.
    pub zone: Option<Zone>,
    /// Seconds for which it may be kept.
    pub ttl_s: u32,
}

impl Question {
    /// `None` for anything but one query in the Internet class.
    pub fn read(bytes: &[u8]) -> Option<Self> {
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

/// Tells the sender of something unreadable so; nothing when not even that is possible.
pub fn malformed(bytes: &[u8]) -> Option<Vec<u8>> {
    let asked = Header::from_bytes(bytes).ok()?.metadata;
    let code = match (asked.message_type, asked.op_code) {
        // An answer to an answer could go on for ever.
        (MessageType::Response, _) => return None,
        (_, OpCode::Query) => Code::FormErr,
        _ => Code::NotImp,
    };
    Message::error_msg(asked.id, asked.op_code, code)
        .to_vec()
        .ok()
}

impl Answer {
    /// The message. Where `limit` has no room for all records, some are left out and the answer is marked as cut, so that the asker
    /// comes again over TCP; addresses beside them are left out without a word (RFC 2181, 9): they can be asked for.
    pub fn write(&self, question: &Question, limit: usize) -> Result<Vec<u8>, ProtoError> {
        let mut metadata = Metadata::response_from_request(&question.metadata);
        metadata.authoritative = self.zone.is_some();
        metadata.response_code = self.code;
        let options = match question.edns {
            Some(_) => self.options()?,
            None => Vec::new(),
        };
        let mut counts = HeaderCounts {
            queries: 1,
            answers: 0,
            authorities: 0,
            additionals: question.edns.is_some().into(),
        };
        let mut out = [vec![0; HEADER], question.query.to_bytes()?].concat();
        // Where the record ends, if it fits.
        let mut add = |record: Vec<u8>| {
            (out.len() + record.len() + options.len() <= limit).then(|| {
                out.extend(record);
                out.len()
            })
        };
        let mut hosts = Vec::new();
        for record in &self.records {
            let Some(end) = add(self.named_at(HEADER, self.data(record)?)?) else {
                metadata.truncation = true;
                break;
            };
            counts.answers += 1;
            if let Record::Service {
                target, address, ..
            } = record
            {
                // The host's name is the record's last field.
                let host = name(target)?;
                hosts.push((end - host.to_bytes()?.len(), host, RData::from(*address)));
            }
        }
        if let Some(zone) = self.zone.as_ref().filter(|_| counts.answers == 0) {
            let record = self.named(name(&zone.name)?, self.authority(zone)?)?;
            counts.authorities = add(record).is_some().into();
        }
        for (place, host, address) in hosts {
            let record = match place < POINTER_REACH {
                true => self.named_at(place, address)?,
                false => self.named(host, address)?,
            };
            if add(record).is_none() {
                break;
            }
            counts.additionals += 1;
        }
        out.extend(options);
        out[..HEADER].copy_from_slice(&Header { metadata, counts }.to_bytes()?);
        Ok(out)
    }

    fn options(&self) -> Result<Vec<u8>, ProtoError> {
        let mut edns = Edns::new();
        edns.set_max_payload(MAX_QUESTION as u16);
        edns.set_rcode_high(self.code.high());
        rr::Record::from(&edns).to_bytes()
    }

    fn data(&self, record: &Record) -> Result<RData, ProtoError> {
        Ok(match record {
            Record::Address(address) => RData::from(*address),
            // All nodes have the same priority and weight.
            Record::Service { port, target, .. } => {
                RData::SRV(rdata::SRV::new(1, 10, *port, name(target)?))
            }
            Record::Zone(zone) => self.authority(zone)?,
        })
    }

    fn authority(&self, zone: &Zone) -> Result<RData, ProtoError> {
        let name = name(&zone.name)?;
        // Refresh, retry and expire are for secondary servers, of which there are none.
        let soa = rdata::SOA::new(name.clone(), name, zone.serial, 60, 60, 86_400, self.ttl_s);
        Ok(RData::SOA(soa))
    }

    fn named(&self, name: Name, data: RData) -> Result<Vec<u8>, ProtoError> {
        let mut bytes = Vec::new();
        let mut encoder = BinEncoder::new(&mut bytes);
        encoder.set_name_encoding(NameEncoding::Uncompressed);
        rr::Record::from_rdata(name, self.ttl_s, data).emit(&mut encoder)?;
        Ok(bytes)
    }

    /// A record whose name stands earlier in the message. Hickory compresses only the first 120 names, which would leave nodes
    /// of a large fleet out of the answer.
    fn named_at(&self, place: usize, data: RData) -> Result<Vec<u8>, ProtoError> {
        let pointer = (0xC000 | place as u16).to_be_bytes();
        // The root's name is one byte.
        Ok([&pointer, &self.named(Name::root(), data)?[1..]].concat())
    }
}

fn name(labels: &[impl AsRef<[u8]>]) -> Result<Name, ProtoError> {
    Name::from_labels(labels.iter().map(AsRef::as_ref))
}

#[cfg(test)]
mod tests {
    use super::{RecordType::SRV, *};

    const PLAIN_BYTES: usize = 512;

    fn asked(labels: &[&str], kind: RecordType, edns: Option<u16>) -> Vec<u8> {
        let mut message = Message::new(0xABCD, MessageType::Query, OpCode::Query);
        message.metadata.recursion_desired = true;
        message.add_query(Query::query(name(labels).expect("a name"), kind));
        message.edns = edns.map(|size| Edns::new().set_max_payload(size).clone());
        message.to_vec().expect("written")
    }

    fn written(answer: &Answer, question: &Question, limit: usize) -> Vec<u8> {
        let bytes = answer.write(question, limit).expect("written");
        Message::from_vec(&bytes).expect("a message");
        bytes
    }

    fn zone() -> Zone {
        Zone {
            name: vec!["nodes".into()],
            serial: 7,
        }
    }

    fn services(count: u8) -> Answer {
        let record = |number| Record::Service {
            port: 8080,
            target: vec![format!("node-{number}"), "nodes".into()],
            address: IpAddr::from([10, 0, 0, number]),
        };
        Answer {
            code: Code::NoError,
            records: (0..count).map(record).collect(),
            zone: Some(zone()),
            ttl_s: 1,
        }
    }

    #[test]
    fn a_question_is_read_and_its_answer_repeats_it() {
        let bytes = asked(&["_Gateway", "_tcp", "default"], SRV, Some(8_192));
        let question = Question::read(&bytes).expect("a question");
        assert_eq!(question.labels, ["_gateway", "_tcp", "default"]);
        assert_eq!((question.kind, question.max_bytes), (SRV, 8_192));
        let out = written(&services(2), &question, question.max_bytes);
        assert_eq!(&out[..4], [0xAB, 0xCD, 0x85, 0]);
        assert_eq!(&out[4..12], [0, 1, 0, 2, 0, 0, 0, 3]);
        assert!(out[12..].starts_with(&bytes[12..bytes.len() - 11]));
        // The last host's address, then what is said of EDNS: 1,232 bytes, version 0.
        let (hosts, options) = out.split_at(out.len() - 11);
        assert!(hosts.ends_with(&[10, 0, 0, 1]));
        assert_eq!(options, [0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 0]);
    }

    #[test]
    fn what_does_not_fit_is_left_out_and_said_so() {
        let bytes = asked(&["a"], SRV, None);
        let question = Question::read(&bytes).expect("a question");
        assert_eq!(question.max_bytes, PLAIN_BYTES);
        let out = written(&services(100), &question, question.max_bytes);
        assert!(out.len() <= PLAIN_BYTES);
        assert_eq!(out[2] & 0x02, 0x02, "cut");
        let whole = written(&services(100), &question, usize::from(u16::MAX));
        assert_eq!(whole[2] & 0x02, 0);
        assert_eq!(&whole[6..8], [0, 100]);
    }

    #[test]
    fn an_answer_without_records_says_of_which_zone_and_for_how_long() {
        let bytes = asked(&["a", "nodes"], SRV, None);
        let question = Question::read(&bytes).expect("a question");
        let answer = Answer {
            code: Code::NXDomain,
            records: Vec::new(),
            ..services(0)
        };
        let out = written(&answer, &question, question.max_bytes);
        assert_eq!(&out[2..12], [0x85, 3, 0, 1, 0, 0, 0, 1, 0, 0]);
        assert!(out.ends_with(&[0, 0, 0, 1]), "the time for which it holds");
        let elsewhere = Answer {
            zone: None,
            code: Code::Refused,
            ..answer
        };
        let out = written(&elsewhere, &question, question.max_bytes);
        assert_eq!(&out[2..12], [0x81, 5, 0, 1, 0, 0, 0, 0, 0, 0]);
    }

    #[test]
    fn no_name_is_repeated_in_the_answer_for_a_large_fleet() {
        let question = Question::read(&asked(&["fleet"], SRV, None)).expect("a question");
        let bytes = written(&services(250), &question, 65_535);
        let times = |word: &[u8]| bytes.windows(word.len()).filter(|it| *it == word).count();
        assert_eq!((times(b"fleet"), times(b"node-249")), (1, 1));
        let message = Message::from_vec(&bytes).expect("a message");
        assert_eq!(
            message.additionals[249].to_string(),
            "node-249.nodes. 1 IN A 10.0.0.249"
        );
    }

    #[test]
    fn addresses_are_left_out_before_services_are() {
        let question = Question::read(&asked(&["a"], SRV, None)).expect("a question");
        let whole = written(&services(10), &question, 10_000);
        let fewer = written(&services(10), &question, whole.len() - 20);
        assert_eq!(whole[6..8], fewer[6..8]);
        assert_eq!((whole[11], fewer[11], fewer[2] & 0x02), (10, 8, 0));
    }

    #[test]
    fn no_prefix_and_no_flipped_byte_of_a_question_does_harm() {
        let bytes = asked(&["_gateway", "_tcp", "default"], SRV, Some(1_232));
        let many = services(200);
        for length in 0..bytes.len() {
            let _ = Question::read(&bytes[..length]);
            let _ = malformed(&bytes[..length]);
        }
        for at in 0..bytes.len() {
            for flip in 1..=255 {
                let mut bytes = bytes.clone();
                bytes[at] ^= flip;
                if let Some(question) = Question::read(&bytes) {
                    let limit = question.max_bytes;
                    assert!(many.write(&question, limit).expect("written").len() <= limit.max(600));
                }
            }
        }
        let mut answer = bytes;
        answer[2] |= 0x80;
        assert!(Question::read(&answer).is_none());
        assert_eq!(malformed(&answer), None, "no answer to an answer");
    }
}
