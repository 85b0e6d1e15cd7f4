//! Tests who may relay a stream to whom.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use krakend_proto::manager::{Envelope, Handshake, manager_peer_client::ManagerPeerClient};
use krakend_raft::{GroupHandle, SnapshotSettings, supported_level};
use tonic::Code;
use uuid::Uuid;

use crate::support::{TestManager, start_group, stop_all, wait_for_leader};

/// The first byte of every message between managers.
const CODEC_FORMAT: u8 = 1;

/// Opens a stream as a manager with this id and store would, and returns the code of the rejection.
async fn rejection(to: &TestManager, from: Uuid, store: Uuid, term: u64) -> Option<Code> {
    let bytes = |id: Uuid| Bytes::copy_from_slice(id.as_bytes());
    let handshake = Handshake {
        protocol: 1,
        group_id: bytes(to.handle().group_id().expect("a group")),
        from_id: bytes(from),
        from_store: bytes(store),
        release: env!("CARGO_PKG_VERSION").into(),
        feature_level: supported_level(),
        ..Handshake::default()
    };
    let mut payload = vec![CODEC_FORMAT];
    postcard::to_extend(&(term, Vec::<u8>::new()), &mut payload).expect("encoded");
    let first = Envelope {
        handshake: Some(handshake),
        payload: payload.into(),
    };
    let mut client = ManagerPeerClient::connect(format!("http://{}", to.address))
        .await
        .expect("connected");
    let opened = client.relay_stream(futures::stream::iter([first])).await;
    opened.err().map(|status| status.code())
}

/// Echoes each message. A stream whose head is "flood" gets messages without end.
fn install_echo(group: &GroupHandle) {
    group.set_stream_relay(Box::new(|stream| match &stream.head[..] {
        b"flood" => futures::stream::repeat(Ok(Bytes::from(vec![0; 16 << 10]))).boxed(),
        _ => stream.messages,
    }));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_leader_takes_a_stream_and_only_from_a_member_of_its_term() {
    let managers = start_group(3, SnapshotSettings::default()).await;
    managers
        .iter()
        .for_each(|manager| install_echo(&manager.handle()));
    let leader = wait_for_leader(&managers).await;
    let [leader, follower, other] = [0, 1, 2].map(|offset| &managers[(leader + offset) % 3]);
    let identity = follower.handle().identity();
    let (id, store) = (identity.manager_id, identity.store_id);
    let term = leader.handle().status().term;
    assert_eq!(rejection(leader, id, store, term).await, None);
    assert_eq!(
        rejection(leader, Uuid::new_v4(), store, term).await,
        Some(Code::PermissionDenied)
    );
    assert_eq!(
        rejection(leader, id, store, term - 1).await,
        Some(Code::FailedPrecondition)
    );
    assert_eq!(
        rejection(other, id, store, term).await,
        Some(Code::FailedPrecondition)
    );
    stop_all(managers).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_that_nobody_reads_block_no_other() {
    let managers = start_group(3, SnapshotSettings::default()).await;
    managers
        .iter()
        .for_each(|manager| install_echo(&manager.handle()));
    let follower = managers[(wait_for_leader(&managers).await + 1) % 3].handle();
    let mut unread = Vec::new();
    for _ in 0..250 {
        let flood = follower.relay_stream(b"flood".to_vec(), futures::stream::pending().boxed());
        unread.push(flood.await.expect("opened"));
    }
    let ping = futures::stream::iter([Bytes::from("ping")]).boxed();
    let mut echo = follower
        .relay_stream(Vec::new(), ping)
        .await
        .expect("opened");
    let echoed = tokio::time::timeout(Duration::from_secs(30), echo.try_next()).await;
    assert_eq!(
        echoed.expect("not blocked").expect("no error"),
        Some(Bytes::from("ping"))
    );
    stop_all(managers).await;
}
