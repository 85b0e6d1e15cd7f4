use std::time::{Duration, Instant};

use krakend_gossip::MemberRole;
use tokio::task::JoinHandle;

use super::Control;

/// Between two look-ups of the managers' names.
const EVERY: Duration = Duration::from_secs(3);

/// The other managers are gossip's seeds, as long as it knows none of them. One look-up is under way at a time: each that
/// hangs holds a thread.
#[derive(Default)]
pub struct Seeds {
    newest: Option<(Instant, JoinHandle<()>)>,
}

impl Seeds {
    pub fn look(&mut self, control: &Control) {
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
        self.begin(Instant::now(), async move {
            let mut seeds = Vec::new();
            for address in others {
                if let Ok(found) = tokio::net::lookup_host(address).await {
                    seeds.extend(found.take(2));
                }
            }
            gossip.join(&seeds);
        });
    }

    /// Unless the one before still runs, or began a moment ago.
    fn begin(&mut self, now: Instant, work: impl Future<Output = ()> + Send + 'static) {
        let is_due = |(began, task): &(Instant, JoinHandle<()>)| {
            task.is_finished() && now.duration_since(*began) >= EVERY
        };
        if self.newest.as_ref().is_none_or(is_due) {
            self.newest = Some((now, tokio::spawn(work)));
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
        let (begun, answers) = (Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(0)));
        let mut seeds = Seeds::default();
        let start = Instant::now();
        let mut look = async |after: Duration| {
            let (begun_now, answers) = (begun.clone(), answers.clone());
            seeds.begin(start + after, async move {
                begun_now.add_permits(1);
                let _ = answers.acquire().await.map(|it| it.forget());
            });
            // Lets what was spawned run.
            for _ in 0..10 {
                tokio::task::yield_now().await;
            }
            begun.available_permits()
        };
        assert_eq!(look(Duration::ZERO).await, 1);
        assert_eq!(look(EVERY * 100).await, 1, "it hangs");
        answers.add_permits(1);
        tokio::task::yield_now().await;
        assert_eq!(look(EVERY / 2).await, 1, "a moment ago");
        assert_eq!(look(EVERY).await, 2);
    }
}
