//! Pins the bytes of Raft's messages, which released programs decode by position.

use bytes::Bytes;
use openraft::raft;

use super::*;
use crate::{codec, types::RaftEntry};

/// The encoding of member 1: the length of a UUID, and its bytes.
const MEMBER: [u8; 17] = [16, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];

fn leader(term: u64) -> types::Vote {
    types::Vote::new_committed(term, MemberId::from(1))
}

fn log_id(term: u64, index: u64) -> types::LogId {
    types::LogId::new_term_index(term, index)
}

fn transfer_vote(term: u64) -> VoteRequest {
    VoteRequest::from(raft::VoteRequest {
        vote: types::Vote::new(term, MemberId::from(1)),
        last_log_id: Some(log_id(4, 9)),
        leadership_transfer_from: Some(leader(term - 1)),
    })
}

#[test]
fn a_vote_request_marks_a_transfer_with_one_byte() {
    let expected = [&[1, 5, 1][..], &MEMBER, &[0, 1, 4, 9, 1]].concat();
    assert_eq!(codec::encode(&transfer_vote(5)).unwrap(), expected);
}

#[test]
fn a_transfer_ends_only_the_lease_of_the_preceding_leader() {
    let chosen_by = |own_vote| {
        let request = transfer_vote(5).into_request(Some(own_vote));
        request.leadership_transfer_from
    };
    assert_eq!(chosen_by(leader(4)), Some(leader(4)));
    assert_eq!(chosen_by(leader(3)), None);
    assert_eq!(chosen_by(leader(5)), None);
    let ordinary = raft::VoteRequest::new(types::Vote::new(5, MemberId::from(1)), None);
    let ordinary = VoteRequest::from(ordinary).into_request(Some(leader(4)));
    assert_eq!(ordinary.leadership_transfer_from, None);
}

#[test]
fn an_append_and_its_replies_have_the_released_layout() {
    let request = raft::AppendEntriesRequest {
        vote: leader(4),
        prev_log_id: Some(log_id(3, 8)),
        entries: vec![RaftEntry {
            log_id: log_id(4, 9),
            payload: types::EntryPayload::Normal(CommandPayload(Bytes::from_static(&[7]))),
        }],
        leader_commit: None,
    };
    let expected = [&[1, 4, 1][..], &MEMBER, &[1, 1, 3, 8, 1, 4, 9, 1, 1, 7, 0]].concat();
    let encoded = codec::encode(&AppendRequest::from(&request)).unwrap();
    assert_eq!(encoded, expected);

    let result_of = |bytes: &[u8]| {
        let reply: AppendReply = codec::decode(bytes).unwrap();
        reply.into_result(&request).unwrap()
    };
    assert_eq!(result_of(&[1, 0]), Ok(Some(log_id(4, 9))));
    let conflict = raft::AppendError::Conflict {
        log_id: log_id(3, 8),
        hint: None,
    };
    assert_eq!(result_of(&[1, 2]), Err(conflict.clone()));
    let streamed: StreamAppendReply = Err(conflict.into());
    assert_eq!(codec::encode(&streamed).unwrap(), [1, 1, 0, 3, 8]);
}

#[test]
fn the_header_of_an_empty_snapshot_round_trips() {
    let empty = types::SnapshotMeta::default();
    let encoded = codec::encode_snapshot_meta(&empty).unwrap();
    assert_eq!(encoded, [1, 0, 0, 0, 0, 0]);
    assert_eq!(codec::decode_snapshot_meta(&encoded).unwrap(), empty);
}
