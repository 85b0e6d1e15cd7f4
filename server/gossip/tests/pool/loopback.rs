//! Tests gossip over real UDP sockets on loopback.

use krakend_test_tools::wait_until;
use std::net::SocketAddr;
use std::time::Duration;

use crate::simulation::{id_of, key_ring};
use krakend_gossip::{
    ClusterHint, GossipConfig, GossipCounters, GossipError, GossipHandle, KeyRing, LeaderHint,
    MAX_PACKET_BYTES, MemberRole, MemberState, query_hint,
};
use tokio::net::UdpSocket;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(30);

fn fast_config() -> GossipConfig {
    GossipConfig {
        probe_period_ms: 200,
        probe_timeout_ms: 80,
        suspect_min_ms: 400,
        suspect_max_ms: 1_600,
        gossip_period_ms: 100,
        contact_period_ms: 500,
        exchange_period_ms: 1_000,
        ..GossipConfig::lan()
    }
}

async fn bind(addr: SocketAddr) -> UdpSocket {
    UdpSocket::bind(addr).await.expect("loopback can be bound")
}

async fn start_on(addr: SocketAddr, index: usize, keys: KeyRing) -> (GossipHandle, SocketAddr) {
    let socket = bind(addr).await;
    let addr = socket.local_addr().expect("a bound socket has an address");
    let role = if index < 3 {
        MemberRole::Manager
    } else {
        MemberRole::Node
    };
    let gossip = GossipHandle::start(socket, addr, id_of(index), role, keys, fast_config()).await;
    (gossip.expect("starts"), addr)
}

async fn start(index: usize, keys: &[u8]) -> (GossipHandle, SocketAddr) {
    start_on(([127, 0, 0, 1], 0).into(), index, key_ring(keys)).await
}

async fn pool(members: usize) -> Vec<(GossipHandle, SocketAddr)> {
    let mut pool = Vec::new();
    for index in 0..members {
        let (gossip, addr) = start(index, &[1]).await;
        if let Some((_, seed)) = pool.first() {
            gossip.join(&[*seed]);
        }
        pool.push((gossip, addr));
    }
    wait_until("all see all", || all_see_all(&pool)).await;
    pool
}

fn view(gossip: &GossipHandle, index: usize) -> Option<MemberState> {
    let members = gossip.members();
    members
        .iter()
        .find(|m| m.id == id_of(index))
        .map(|m| m.state)
}

fn all_see(pool: &[(GossipHandle, SocketAddr)], index: usize, state: MemberState) -> bool {
    let mut others = pool.iter().filter(|(g, _)| g.identity().id != id_of(index));
    others.all(|(gossip, _)| view(gossip, index) == Some(state))
}

fn all_see_all(pool: &[(GossipHandle, SocketAddr)]) -> bool {
    (0..pool.len()).all(|index| all_see(pool, index, MemberState::Alive))
}

fn rejection_counts(counters: GossipCounters) -> [u64; 4] {
    [
        counters.bad_mac,
        counters.replayed,
        counters.malformed,
        counters.oversized,
    ]
}

#[tokio::test]
async fn all_members_see_all_with_role_and_address() {
    let pool = pool(8).await;
    for member in pool[4].0.members() {
        let index = (member.id.as_u128() - 1) as usize;
        assert_eq!(member.addr, pool[index].1);
        assert_eq!(member.role == MemberRole::Manager, index < 3);
    }
    for (gossip, _) in &pool {
        assert_eq!(rejection_counts(gossip.counters()), [0; 4]);
    }
    wait_until(
        "a round trip is shorter than a millisecond, and told so",
        || {
            let mut round_trips = pool.iter().flat_map(|(gossip, _)| gossip.round_trips());
            round_trips.any(|it| it > Duration::ZERO && it < Duration::from_millis(1))
        },
    )
    .await;
}

#[tokio::test]
async fn a_killed_member_is_down_everywhere_and_the_events_say_so() {
    let mut pool = pool(7).await;
    let mut events = pool[1].0.events();
    pool.truncate(6);
    wait_until("down everywhere", || all_see(&pool, 6, MemberState::Down)).await;
    let down = async {
        loop {
            let event = events.recv().await.expect("events go on");
            if event.id == id_of(6) && event.state == MemberState::Down {
                return event;
            }
        }
    };
    assert_eq!(
        timeout(TIMEOUT, down).await.expect("event").role,
        MemberRole::Node
    );
}

#[tokio::test]
async fn a_leaving_member_is_left_everywhere_at_once() {
    let mut pool = pool(6).await;
    let (leaver, _) = pool.pop().expect("six members");
    assert!(leaver.leave(Duration::from_secs(5)).await);
    wait_until("left everywhere", || all_see(&pool, 5, MemberState::Left)).await;
}

#[tokio::test]
async fn leaving_alone_does_not_wait() {
    let (gossip, _) = start(0, &[1]).await;
    let left = timeout(Duration::from_secs(5), gossip.leave(TIMEOUT)).await;
    assert_eq!(left, Ok(true));
}

#[tokio::test]
async fn a_restarted_member_is_alive_again_under_its_id_and_address() {
    let mut pool = pool(5).await;
    let (killed, addr) = pool.pop().expect("five members");
    drop(killed);
    wait_until("down everywhere", || all_see(&pool, 4, MemberState::Down)).await;
    // The aborted task releases its socket slightly later, so retry the bind.
    let rebound = async {
        loop {
            match UdpSocket::bind(addr).await {
                Ok(socket) => return drop(socket),
                Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    timeout(TIMEOUT, rebound)
        .await
        .expect("the address is free");
    let restarted = start_on(addr, 4, key_ring(&[1])).await;
    restarted.0.join(&[pool[2].1]);
    pool.push(restarted);
    wait_until("all see all again", || all_see_all(&pool)).await;
}

#[tokio::test]
async fn forged_truncated_oversized_and_replayed_packets_change_nothing() {
    let (target, target_addr) = start(0, &[1]).await;
    let (sender, _) = start(1, &[1]).await;
    let socket = bind(([127, 0, 0, 1], 0).into()).await;
    sender.join(&[socket.local_addr().expect("bound")]);
    let mut buffer = [0; 2_000];
    let (length, _) = timeout(TIMEOUT, socket.recv_from(&mut buffer))
        .await
        .expect("a hello is sent")
        .expect("received");
    let genuine = &buffer[..length];
    let mut forged = genuine.to_vec();
    forged[length / 2] ^= 1;
    for packet in [&forged[..], &genuine[..length - 1], &genuine[..20], b""] {
        socket.send_to(packet, target_addr).await.expect("sent");
    }
    let oversized = vec![b'K'; MAX_PACKET_BYTES + 100];
    socket.send_to(&oversized, target_addr).await.expect("sent");
    wait_until("counted", || {
        rejection_counts(target.counters()) == [2, 0, 2, 1]
    })
    .await;
    assert_eq!(target.counters().packets_out, 0);
    socket.send_to(genuine, target_addr).await.expect("sent");
    // The genuine packet is still accepted, and the response to it lets the sender join.
    wait_until("joined", || view(&target, 1) == Some(MemberState::Alive)).await;
    for _ in 0..3 {
        socket.send_to(genuine, target_addr).await.expect("sent");
    }
    wait_until("replays counted", || target.counters().replayed == 3).await;
    assert_eq!(rejection_counts(target.counters()), [2, 3, 2, 1]);
    assert_eq!(target.members().len(), 1);
    assert_eq!(view(&target, 1), Some(MemberState::Alive));
}

#[tokio::test]
async fn a_member_with_another_key_stays_outside() {
    let pool = pool(3).await;
    let (outsider, outsider_addr) = start(9, &[7]).await;
    outsider.join(&[pool[0].1, pool[1].1]);
    pool[2].0.join(&[outsider_addr]);
    wait_until("counted", || pool[0].0.counters().bad_mac >= 3).await;
    wait_until("counted by the stranger", || {
        outsider.counters().bad_mac >= 1
    })
    .await;
    assert!(outsider.members().is_empty());
    assert!(pool.iter().all(|(gossip, _)| view(gossip, 9).is_none()));
    assert!(all_see_all(&pool));
}

#[tokio::test]
async fn keys_rotate_while_everybody_stays_alive() {
    let pool = pool(5).await;
    let mut events = pool[0].0.events();
    for keys in [[1, 2], [2, 1], [2, 2]] {
        let before: Vec<u64> = traffic(&pool);
        for (gossip, _) in &pool {
            gossip.set_keys(key_ring(&keys));
        }
        wait_until("traffic goes on", || {
            let now = traffic(&pool);
            now.iter().zip(&before).all(|(now, then)| now - then > 15)
        })
        .await;
    }
    assert!(all_see_all(&pool));
    for (gossip, _) in &pool {
        assert_eq!(gossip.counters().bad_mac, 0);
    }
    while let Ok(event) = events.try_recv() {
        assert!(event.state.is_active(), "{event:?}");
    }
    let (late, _) = start(5, &[1]).await;
    late.join(&[pool[0].1]);
    wait_until("the old key is refused", || {
        pool[0].0.counters().bad_mac > 0
    })
    .await;
}

fn traffic(pool: &[(GossipHandle, SocketAddr)]) -> Vec<u64> {
    pool.iter().map(|(g, _)| g.counters().packets_in).collect()
}

#[tokio::test]
async fn a_hint_reaches_everyone_and_a_late_joiner() {
    let mut pool = pool(6).await;
    let hint = ClusterHint {
        leader: Some(LeaderHint {
            id: id_of(0),
            term: 4,
            node_addr: "127.0.0.1:7000".into(),
        }),
        managers: vec!["127.0.0.1:7000".into()],
        generation: (1, 12),
    };
    pool[0].0.set_hint(hint.clone());
    let late = start(6, &[1]).await;
    late.0.join(&[pool[5].1]);
    pool.push(late);
    for (gossip, _) in &pool {
        let mut receiver = gossip.hint();
        let received = timeout(TIMEOUT, receiver.wait_for(|current| *current == hint)).await;
        assert!(received.is_ok_and(|result| result.is_ok()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn borrowing_the_hint_blocks_neither_gossip_nor_listing_members() {
    let pool = pool(2).await;
    let hint = ClusterHint {
        generation: (1, 5),
        ..ClusterHint::default()
    };
    let receiver = pool[0].0.hint();
    let borrowed = receiver.borrow();
    let (gossip, published) = (pool[0].0.clone(), hint.clone());
    let setter = std::thread::spawn(move || gossip.set_hint(published));
    // Use the thread's clock and sleep, because a deadlock here could stop Tokio's timers.
    let started = std::time::Instant::now();
    while *pool[1].0.hint().borrow() != hint {
        assert!(
            started.elapsed() < TIMEOUT,
            "the other one does not hear of it"
        );
        std::thread::sleep(Duration::from_millis(5));
    }
    assert_eq!(pool[0].0.members().len(), 1);
    drop(borrowed);
    setter.join().expect("set");
    assert_eq!(*receiver.borrow(), hint);
}

#[tokio::test]
async fn a_node_outside_the_pool_can_query_the_leader_without_becoming_a_member() {
    let pool = pool(4).await;
    let published = ClusterHint {
        leader: Some(LeaderHint {
            id: id_of(0),
            term: 7,
            node_addr: "moved:7000".into(),
        }),
        managers: vec!["moved:7000".into()],
        generation: (1, 2),
    };
    pool[0].0.set_hint(published.clone());
    wait_until("all know it", || {
        pool.iter().all(|(it, _)| *it.hint().borrow() == published)
    })
    .await;
    let socket = bind(([127, 0, 0, 1], 0).into()).await;
    let addr = socket.local_addr().expect("bound");
    let members = [([127, 0, 0, 1], 9).into(), pool[3].1];
    // Query once with the id of an active member, and once with an unknown id.
    for (outsider, expected_state) in [(2, MemberState::Alive), (9, MemberState::Withdrawn)] {
        let query_timeout = Duration::from_millis(500);
        let id = id_of(outsider);
        let received = query_hint(&socket, addr, id, key_ring(&[1]), &members, query_timeout).await;
        assert_eq!(received, published);
        assert_eq!(view(&pool[3].0, outsider), Some(expected_state));
    }
    let wrong_key_query = query_hint(
        &socket,
        addr,
        id_of(9),
        key_ring(&[2]),
        &members,
        TIMEOUT / 100,
    );
    assert_eq!(wrong_key_query.await, ClusterHint::default());
}

#[tokio::test]
async fn an_address_that_nobody_could_reach_is_refused() {
    let socket = bind(([127, 0, 0, 1], 0).into()).await;
    let unspecified: SocketAddr = ([0, 0, 0, 0], 7000).into();
    let result = GossipHandle::start(
        socket,
        unspecified,
        id_of(0),
        MemberRole::Node,
        key_ring(&[1]),
        GossipConfig::lan(),
    );
    assert!(matches!(result.await, Err(GossipError::Advertise(_))));
}
