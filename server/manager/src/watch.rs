//! Change notifications: one task follows the applied index and wakes the subscribers of the topics that changed.

use std::{
    collections::BTreeMap,
    future::Future,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::select_all;
use krakend_domain::{ClusterState, FleetName, WatchTopic};
use krakend_raft::{GroupHandle, StateView};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Publishes the log index of each topic's last change.
#[derive(Debug)]
pub struct TopicWatch {
    topics: Vec<watch::Sender<u64>>,
    drains: watch::Sender<u64>,
    fleets: Mutex<BTreeMap<FleetName, watch::Sender<FleetOrders>>>,
}

/// Changes whenever a node of the fleet has to be sent a version or access entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FleetOrders {
    generation: u64,
    access_revision: u64,
    allows_community_edition: bool,
}

impl FleetOrders {
    fn of(state: &ClusterState, fleet: &FleetName) -> Self {
        Self {
            generation: state.newest_generation(fleet),
            access_revision: state.access_list(fleet).meta().revision,
            allows_community_edition: state.allows_community_edition(fleet),
        }
    }
}

impl Default for TopicWatch {
    fn default() -> Self {
        Self {
            topics: WatchTopic::ALL
                .iter()
                .map(|_| watch::Sender::new(0))
                .collect(),
            drains: watch::Sender::new(0),
            fleets: Mutex::default(),
        }
    }
}

impl TopicWatch {
    /// Subscribes to the log index of a topic's last change.
    pub fn receiver(&self, topic: WatchTopic) -> watch::Receiver<u64> {
        self.topics[topic as usize].subscribe()
    }

    /// Subscribes to changes of drain orders. The nodes topic changes too often for every session to watch it.
    pub fn drains(&self) -> watch::Receiver<u64> {
        self.drains.subscribe()
    }

    /// Subscribes to one fleet's orders, so that its publications wake no session of another fleet. The subscriber has to read
    /// the state afterwards.
    pub fn fleet_orders(&self, fleet: &FleetName) -> watch::Receiver<FleetOrders> {
        self.fleets
            .lock()
            .entry(fleet.clone())
            .or_default()
            .subscribe()
    }

    fn publish_orders(&self, state: &ClusterState) {
        self.fleets.lock().retain(|fleet, sender| {
            send_if_changed(sender, FleetOrders::of(state, fleet));
            sender.receiver_count() > 0
        });
    }

    /// Resolves when one of the topics has changed after `index`.
    pub fn changed_after(
        &self,
        topics: &[WatchTopic],
        index: u64,
    ) -> impl Future<Output = ()> + Send + use<> {
        let waits: Vec<_> = topics
            .iter()
            .map(|topic| {
                let mut receiver = self.receiver(*topic);
                Box::pin(async move {
                    let reached = receiver.wait_for(|modified| *modified > index).await;
                    drop(reached);
                })
            })
            .collect();
        async move {
            if waits.is_empty() {
                std::future::pending().await
            } else {
                drop(select_all(waits).await)
            }
        }
    }

    fn publish(&self, modified: impl Fn(WatchTopic) -> u64) {
        for topic in WatchTopic::ALL {
            send_if_changed(&self.topics[topic as usize], modified(topic));
        }
    }
}

fn send_if_changed<T: Copy + PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|current| std::mem::replace(current, value) != value);
}

/// Returns the log index of a topic's last change. The Raft membership changes outside the state, so it is checked separately. A
/// restore or recovery counts as a change of every topic, because a reader of the former group may have seen data that the backup
/// lacks.
pub fn modified(view: &StateView, topic: WatchTopic) -> u64 {
    let modified = view
        .state
        .modified_index(topic)
        .max(view.state.epoch_start_index());
    match topic {
        WatchTopic::Managers => modified.max(view.membership_index),
        _ => modified,
    }
}

/// Log index of the last change of any of the topics.
pub fn last_modified(view: &StateView, topics: &[WatchTopic]) -> u64 {
    let modified = topics.iter().map(|topic| modified(view, *topic));
    modified.max().unwrap_or(0)
}

const ORDER_TOPICS: [WatchTopic; 3] =
    [WatchTopic::Fleets, WatchTopic::Versions, WatchTopic::Access];

/// Entries applied within this window share one wakeup. The first entry after a quiet period wakes subscribers immediately.
const COALESCE_WINDOW: Duration = Duration::from_millis(5);

/// Follows the applied index for as long as the manager runs.
pub async fn run(watch: Arc<TopicWatch>, group: GroupHandle, stop: CancellationToken) {
    let mut applied = group.applied();
    let mut nodes = watch.receiver(WatchTopic::Nodes);
    let mut orders_index = 0;
    let mut last_wakeup = Instant::now();
    loop {
        applied.borrow_and_update();
        let view = group.stale();
        watch.publish(|topic| modified(&view, topic));
        if nodes.has_changed().unwrap_or(false) {
            nodes.mark_unchanged();
            send_if_changed(&watch.drains, view.state.newest_drain_order());
        }
        let index = last_modified(&view, &ORDER_TOPICS);
        if std::mem::replace(&mut orders_index, index) != index {
            watch.publish_orders(&view.state);
        }
        drop(view);
        tokio::select! {
            changed = applied.changed() => if changed.is_err() { return },
            () = stop.cancelled() => return,
        }
        if last_wakeup.elapsed() < COALESCE_WINDOW {
            tokio::time::sleep(COALESCE_WINDOW).await;
        }
        last_wakeup = Instant::now();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn a_publication_wakes_only_the_sessions_of_its_fleet() {
        let mut group =
            crate::test_support::TestGroup::bootstrapped(krakend_domain::GatewayKind::Embedded);
        let watch = TopicWatch::default();
        let mut sessions =
            ["default", "other"].map(|fleet| watch.fleet_orders(&fleet.parse().expect("a name")));
        watch.publish_orders(&group.state);
        sessions
            .iter_mut()
            .for_each(watch::Receiver::mark_unchanged);
        group.publish(krakend_domain::RolloutOptions::default());
        watch.publish_orders(&group.state);
        assert_eq!(
            sessions.map(|session| session.has_changed().expect("open")),
            [true, false]
        );
    }

    #[test]
    fn a_reader_wakes_for_its_topics_beyond_its_index_and_for_nothing_else() {
        let watch = TopicWatch::default();
        let publish = |topic: WatchTopic, index: u64| {
            watch.publish(|it| if it == topic { index } else { 0 });
        };
        let mut nodes = Box::pin(watch.changed_after(&[WatchTopic::Nodes, WatchTopic::Fleets], 10));
        assert!(nodes.as_mut().now_or_never().is_none());
        publish(WatchTopic::Statistics, 11);
        assert!(nodes.as_mut().now_or_never().is_none(), "another topic");
        publish(WatchTopic::Nodes, 10);
        assert!(nodes.as_mut().now_or_never().is_none(), "known already");
        publish(WatchTopic::Fleets, 12);
        assert!(nodes.as_mut().now_or_never().is_some());
        let late = watch.changed_after(&[WatchTopic::Fleets], 11);
        assert!(late.now_or_never().is_some(), "changed before it waited");
    }
}
