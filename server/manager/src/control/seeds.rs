//! Joins gossip through the other managers in the Raft membership.

use std::time::{Duration, Instant};

use krakend_gossip::MemberRole;
use tokio::task::JoinHandle;

use super::ControlLoopContext;

/// Minimum time between two DNS lookups of the managers' names.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(3);

/// Seeds gossip with the other managers while it knows none of them. Only one DNS lookup runs at a time, because each hung lookup
/// blocks a thread.
#[derive(Default)]
pub struct GossipSeeder {
    last_lookup: Option<(Instant, JoinHandle<()>)>,
}

impl GossipSeeder {
    pub fn poll(&mut self, control: &ControlLoopContext) {
        let me = control.group.identity().manager_id;
        let mut known = control.gossip.members().into_iter();
        if known.any(|it| it.role == MemberRole::Manager && it.id != me && it.state.is_active()) {
            return;
        }
        let members = control.group.status().members.into_iter();
        let others = members.filter(|it| it.id != me);
        let others: Vec<String> = others.map(|it| it.node.node_address).collect();
        if others.is_empty() {
            return;
        }
        let gossip = control.gossip.clone();
        self.spawn_if_due(Instant::now(), async move {
            let mut seeds = Vec::new();
            for address in others {
                if let Ok(found) = tokio::net::lookup_host(address).await {
                    seeds.extend(found.take(2));
                }
            }
            gossip.join(&seeds);
        });
    }

    /// Spawns `work` unless the previous lookup is still running or started within `LOOKUP_INTERVAL`.
    fn spawn_if_due(&mut self, now: Instant, work: impl Future<Output = ()> + Send + 'static) {
        let is_due = |(started_at, task): &(Instant, JoinHandle<()>)| {
            task.is_finished() && now.duration_since(*started_at) >= LOOKUP_INTERVAL
        };
        if self.last_lookup.as_ref().is_none_or(is_due) {
            self.last_lookup = Some((now, tokio::spawn(work)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::sync::Semaphore;

    use super::*;

    #[tokio::test]
    async fn names_are_looked_up_again_after_a_while_and_never_while_one_look_up_hangs() {
        let (started, responses) = (Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(0)));
        let mut seeds = GossipSeeder::default();
        let start = Instant::now();
        let mut poll = async |after: Duration| {
            let (task_started, responses) = (started.clone(), responses.clone());
            seeds.spawn_if_due(start + after, async move {
                task_started.add_permits(1);
                let _ = responses.acquire().await.map(|it| it.forget());
            });
            // Let the spawned task run.
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
            started.available_permits()
        };
        assert_eq!(poll(Duration::ZERO).await, 1);
        assert_eq!(poll(LOOKUP_INTERVAL * 100).await, 1, "it hangs");
        responses.add_permits(1);
        tokio::task::yield_now().await;
        assert_eq!(poll(LOOKUP_INTERVAL / 2).await, 1, "a moment ago");
        assert_eq!(poll(LOOKUP_INTERVAL).await, 2);
    }
}
