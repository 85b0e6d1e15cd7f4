//! Chooses the managers to connect to, from redirects, gossip hints, known managers and seeds, and decides when a session has to
//! be relayed.

use krakend_gossip::ClusterHint;

/// How many redirects are followed without delay. The delay after that keeps two managers that redirect to each other from
/// causing a busy loop.
const MAX_REDIRECTS: u32 = 4;
/// The maximum number of manager addresses that are retained.
const MAX_MANAGERS: usize = 32;

/// Where the next session is opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionPlan {
    pub first: String,
    /// The addresses to try if the first one does not accept the connection.
    pub others: Vec<String>,
}

/// Selects the managers to try next. It performs no I/O.
#[derive(Clone, Debug, Default)]
pub struct ManagerSelector {
    seeds: Vec<String>,
    managers: Vec<String>,
    /// The seeds and the managers. The address that last worked is the first, and the one that last failed the last.
    order: Vec<String>,
    planned: Option<ConnectionPlan>,
    /// The address that redirected to the leader, until that leader has accepted the session.
    redirected_by: Option<String>,
    redirects: u32,
    /// The leaders to which a redirect led nowhere.
    unreachable: Vec<String>,
    /// The term of the last leader hint that was tried, so that a stale hint is not preferred forever.
    tried_term: Option<u64>,
}

impl ManagerSelector {
    pub fn new(seeds: &[String], managers: &[String]) -> Self {
        let mut selector = Self {
            seeds: seeds.to_vec(),
            ..Self::default()
        };
        selector.update_managers(managers);
        selector
    }

    /// Replaces the known managers, unless the new list is empty.
    pub fn update_managers(&mut self, managers: &[String]) {
        if !managers.is_empty() {
            self.managers = managers.iter().take(MAX_MANAGERS).cloned().collect();
        }
        let known = [&self.seeds[..], &self.managers].concat();
        self.order.retain(|address| known.contains(address));
        for address in known {
            if !self.order.contains(&address) {
                self.order.push(address);
            }
        }
    }

    pub fn managers(&self) -> &[String] {
        &self.managers
    }

    /// Plans the next attempt: what the last one led to, or else all addresses, beginning with a new leader that gossip reports.
    pub fn next(&mut self, hint: &ClusterHint) -> Option<ConnectionPlan> {
        self.update_managers(&hint.managers);
        if let Some(planned) = self.planned.take() {
            return Some(planned);
        }
        self.redirected_by = None;
        if let Some(leader) = &hint.leader
            && self.tried_term.is_none_or(|tried| tried < leader.term)
        {
            self.tried_term = Some(leader.term);
            return Some(self.all_from(&leader.node_addr));
        }
        Some(self.all_from(self.order.first()?))
    }

    /// Whether a redirect to this leader has led nowhere before.
    pub fn needs_relay(&self, leader: &str) -> bool {
        self.unreachable.iter().any(|known| known == leader)
    }

    /// Records that the manager at `address` redirected to `leader`. Returns true if the next attempt may follow without delay.
    pub fn on_redirect(&mut self, address: &str, leader: &str) -> bool {
        self.redirects += 1;
        self.redirected_by = None;
        if leader.is_empty() || self.redirects > MAX_REDIRECTS {
            self.demote(address);
            return false;
        }
        // A relayed session ends like this if the leader changes.
        if self.needs_relay(leader) {
            self.planned = Some(self.all_from(address));
            return true;
        }
        self.redirected_by = Some(address.to_owned());
        self.planned = Some(ConnectionPlan {
            first: leader.to_owned(),
            others: Vec::new(),
        });
        true
    }

    /// Records that the connection or the session at `address` failed. Returns true if the next attempt may follow without delay.
    ///
    /// After a redirect that led nowhere, the follower is not told to relay yet: the leader may just have died, and its successor
    /// be within reach.
    pub fn on_failure(&mut self, address: &str) -> bool {
        let Some(follower) = self.redirected_by.take() else {
            self.demote(address);
            return false;
        };
        self.unreachable.insert(0, address.to_owned());
        self.unreachable.truncate(MAX_MANAGERS);
        self.prefer(&follower);
        true
    }

    /// Records that the manager at `address` rejected the node. It may belong to another group, so the others get their turn.
    pub fn on_rejection(&mut self, address: &str) {
        self.demote(address);
    }

    /// Makes the next attempt begin with `address`, which is known to be responding.
    pub fn prefer(&mut self, address: &str) {
        self.redirected_by = None;
        self.unreachable.retain(|known| known != address);
        self.planned = Some(self.all_from(address));
    }

    /// Records that the session at `address` was accepted by the leader, which advertises the address `leader`.
    pub fn on_welcome(&mut self, address: &str, leader: &str) {
        self.redirects = 0;
        self.redirected_by = None;
        self.tried_term = None;
        if address == leader {
            self.unreachable.clear();
        }
        self.order.sort_by_key(|known| known != address);
    }

    fn demote(&mut self, address: &str) {
        self.redirects = 0;
        self.order.sort_by_key(|known| known == address);
    }

    fn all_from(&self, first: &str) -> ConnectionPlan {
        let others = self.order.iter().filter(|address| *address != first);
        ConnectionPlan {
            first: first.to_owned(),
            others: others.cloned().collect(),
        }
    }
}

/// Whether gossip reports a leader with a newer term and another address than this session's manager.
pub fn has_newer_leader(session_term: u64, session_address: &str, hint: &ClusterHint) -> bool {
    hint.leader
        .as_ref()
        .is_some_and(|leader| leader.term > session_term && leader.node_addr != session_address)
}

#[cfg(test)]
mod tests {
    use krakend_gossip::LeaderHint;
    use uuid::Uuid;

    use super::*;

    fn hint(term: u64, leader: &str) -> ClusterHint {
        ClusterHint {
            leader: Some(LeaderHint {
                id: Uuid::nil(),
                term,
                node_addr: leader.into(),
            }),
            ..ClusterHint::default()
        }
    }

    fn strings(list: &[&str]) -> Vec<String> {
        list.iter().map(|s| (*s).to_owned()).collect()
    }

    /// The next plan's addresses.
    fn next(selector: &mut ManagerSelector) -> String {
        let plan = selector.next(&ClusterHint::default()).expect("a plan");
        [vec![plan.first], plan.others].concat().join(" ")
    }

    fn behind_balancer() -> ManagerSelector {
        ManagerSelector::new(&strings(&["lb"]), &strings(&["m1", "m2"]))
    }

    #[test]
    fn the_address_that_last_worked_is_first_and_the_one_that_failed_is_last() {
        let mut selector = ManagerSelector::new(&strings(&["s", "m1"]), &strings(&["m1", "m2"]));
        assert_eq!(next(&mut selector), "s m1 m2");
        assert!(!selector.on_failure("s"));
        assert_eq!(next(&mut selector), "m1 m2 s");
        selector.on_welcome("m2", "m2");
        assert_eq!(next(&mut selector), "m2 m1 s");
        assert!(!selector.on_redirect("m2", ""), "it has no leader");
        assert_eq!(next(&mut selector), "m1 s m2");
    }

    #[test]
    fn a_redirect_goes_first_then_the_leader_of_the_gossip_once() {
        let mut selector = ManagerSelector::new(&strings(&["s"]), &[]);
        assert!(selector.on_redirect("s", "r"));
        let hint = hint(3, "l");
        let firsts = [(); 3].map(|()| selector.next(&hint).expect("a plan").first);
        assert_eq!(firsts, ["r", "l", "s"]);
    }

    #[test]
    fn redirects_in_circles_end_in_a_pause() {
        let mut selector = behind_balancer();
        let followed = (0..9)
            .take_while(|_| selector.on_redirect("lb", "m1"))
            .count();
        assert_eq!(followed, 4);
    }

    #[test]
    fn a_session_is_relayed_only_to_a_leader_that_was_tried_and_still_leads() {
        let mut selector = behind_balancer();
        assert!(selector.on_redirect("lb", "m1"));
        assert_eq!(next(&mut selector), "m1");
        assert!(selector.on_failure("m1"));
        assert_eq!(next(&mut selector), "lb m1 m2");

        let mut after_failover = selector.clone();
        assert!(after_failover.on_redirect("lb", "m2"));
        assert_eq!(next(&mut after_failover), "m2");

        assert!(selector.needs_relay("m1") && !selector.needs_relay("m2"));
        assert!(!selector.on_failure("lb"), "a failed relay backs off");
        assert_eq!(next(&mut selector), "m1 m2 lb");
    }

    #[test]
    fn a_direct_session_forgets_the_leaders_that_were_out_of_reach() {
        for (address, expected) in [("lb", "lb m1 m2"), ("m2", "m1")] {
            let mut selector = behind_balancer();
            selector.on_redirect("lb", "m1");
            selector.on_failure("m1");
            selector.on_welcome(address, "m2");
            selector.on_redirect("lb", "m1");
            assert_eq!(next(&mut selector), expected);
        }
    }

    #[test]
    fn without_any_address_there_is_nobody_to_try() {
        assert_eq!(
            ManagerSelector::default().next(&ClusterHint::default()),
            None
        );
    }

    #[test]
    fn only_a_newer_leader_elsewhere_moves_a_session() {
        assert!(has_newer_leader(3, "a:1", &hint(4, "b:1")));
        assert!(
            !has_newer_leader(3, "a:1", &hint(3, "b:1")),
            "the same term"
        );
        assert!(
            !has_newer_leader(3, "a:1", &hint(4, "a:1")),
            "the same manager"
        );
        assert!(!has_newer_leader(3, "a:1", &ClusterHint::default()));
    }
}
