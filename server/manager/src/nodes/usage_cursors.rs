//! Counts the usage in a statistics sample once, although a node sends a sample until it is acknowledged.
//!
//! Usage is counted after its sample is committed. The state's sequence number cannot say whether
//! that has happened, because a session may end between the two. So the leader has a cursor of its
//! own, which begins at the state's in each term.

use std::collections::HashMap;

use krakend_domain::{ClusterState, NodeId, SampleStreamId};

/// One stream of a node's samples, as one leader receives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SampleUpload {
    pub node_id: NodeId,
    pub stream: SampleStreamId,
    pub term: u64,
}

struct UsageCursor {
    upload: SampleUpload,
    counted_seq: u64,
}

/// Has one cursor for each node, because a node uploads one stream after the other.
#[derive(Default)]
pub(super) struct UsageCursors(HashMap<NodeId, UsageCursor>);

impl UsageCursors {
    /// Call this before the samples are proposed.
    pub fn begin(&mut self, upload: SampleUpload, state: &ClusterState) {
        let cursor = self.0.get(&upload.node_id);
        if cursor.is_some_and(|cursor| cursor.upload == upload) {
            return;
        }
        let counted_seq = state.node(upload.node_id).and_then(|node| {
            let (_, seq) = node.streams.iter().find(|(id, _)| *id == upload.stream)?;
            Some(*seq)
        });
        let counted_seq = counted_seq.unwrap_or(0);
        self.0.insert(
            upload.node_id,
            UsageCursor {
                upload,
                counted_seq,
            },
        );
    }

    /// Returns whether the usage of this committed sample is still to be counted, and takes it as counted.
    pub fn advance(&mut self, upload: SampleUpload, seq: u64) -> bool {
        match self.0.get_mut(&upload.node_id) {
            Some(cursor) if cursor.upload == upload && seq > cursor.counted_seq => {
                cursor.counted_seq = seq;
                true
            }
            _ => false,
        }
    }

    pub fn retain_known_nodes(&mut self, state: &ClusterState) {
        self.0.retain(|node_id, _| state.node(*node_id).is_some());
    }
}

#[cfg(test)]
mod tests {
    use krakend_domain::GatewayKind;

    use super::*;
    use crate::test_support::{NODE, START, TestGroup};

    #[test]
    fn a_repeated_sample_counts_once_within_a_term_and_across_terms() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        group.record_sample(1, START, 1);
        let (stream, _) = group.state.node(NODE).expect("registered").streams[0];
        let upload = |term| SampleUpload {
            node_id: NODE,
            stream,
            term,
        };
        let mut cursors = UsageCursors::default();
        cursors.begin(upload(1), &group.state);
        assert!(!cursors.advance(upload(1), 1), "an earlier leader has it");

        // The session ends after the commit of sample 2, and the node sends it again.
        group.record_sample(2, START + 10_000, 1);
        cursors.begin(upload(1), &group.state);
        assert!(cursors.advance(upload(1), 2));
        assert!(!cursors.advance(upload(1), 2));

        // Another manager leads in term 2, and counts sample 3.
        group.record_sample(3, START + 20_000, 1);
        cursors.begin(upload(3), &group.state);
        assert!(!cursors.advance(upload(3), 3));
        assert!(cursors.advance(upload(3), 4));
    }
}
