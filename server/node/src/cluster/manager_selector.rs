//! Chooses the manager to connect to, from redirects, gossip hints, known managers and seeds.

use krakend_gossip::ClusterHint;

/// How many redirects are followed without delay. The delay after that keeps two managers that redirect to each other from
/// causing a busy loop.
const MAX_REDIRECTS: u32 = 4;
/// The maximum number of manager addresses that are retained.
const MAX_MANAGERS: usize = 32;

/// Selects the manager to try next. It performs no I/O.
#[derive(Clone, Debug, Default)]
pub struct ManagerSelector {
    seeds: Vec<String>,
    managers: Vec<String>,
    redirect: Option<String>,
    redirects: u32,
    /// The term of the last leader hint that was tried, so that a stale hint is not retried forever.
    tried_term: Option<u64>,
    next_index: usize,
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
    }

    pub fn managers(&self) -> &[String] {
        &self.managers
    }

    /// Returns the manager to try: the target of the last redirect, else the leader that gossip reports, else the next address in
    /// round-robin order.
    pub fn next(&mut self, hint: &ClusterHint) -> Option<String> {
        self.update_managers(&hint.managers);
        if let Some(redirect) = self.redirect.take() {
            return Some(redirect);
        }
        if let Some(leader) = &hint.leader
            && self.tried_term.is_none_or(|tried| tried < leader.term)
        {
            self.tried_term = Some(leader.term);
            return Some(leader.node_addr.clone());
        }
        let mut candidates: Vec<&String> = Vec::new();
        for address in self.managers.iter().chain(&self.seeds) {
            if !candidates.contains(&address) {
                candidates.push(address);
            }
        }
        let chosen = (*candidates.get(self.next_index % candidates.len().max(1))?).clone();
        self.next_index = self.next_index.wrapping_add(1);
        // After a full round, try the leader hint again, because it may be correct by now.
        if self.next_index.is_multiple_of(candidates.len()) {
            self.tried_term = None;
        }
        Some(chosen)
    }

    /// Records a redirect from a manager. Returns true if it may be followed without delay.
    pub fn on_redirect(&mut self, leader: &str) -> bool {
        self.redirects += 1;
        if leader.is_empty() || self.redirects > MAX_REDIRECTS {
            self.redirects = 0;
            return false;
        }
        self.redirect = Some(leader.to_owned());
        true
    }

    /// Makes the next attempt go to `leader`, which is known to be responding.
    pub fn prefer(&mut self, leader: &str) {
        self.redirect = Some(leader.to_owned());
    }

    /// Records that a manager accepted the session. Resets the redirect count, and lets `next` try the leader that gossip reports
    /// again, even if the term has not changed.
    pub fn on_welcome(&mut self) {
        self.redirects = 0;
        self.tried_term = None;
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

    #[test]
    fn managers_and_seeds_are_tried_in_turn_each_once() {
        let mut selector =
            ManagerSelector::new(&strings(&["s:1", "m:1"]), &strings(&["m:1", "m:2"]));
        let tried: Vec<_> = (0..4)
            .filter_map(|_| selector.next(&ClusterHint::default()))
            .collect();
        assert_eq!(tried, ["m:1", "m:2", "s:1", "m:1"]);
    }

    #[test]
    fn a_redirect_goes_first_then_the_leader_of_the_gossip_once() {
        let mut selector = ManagerSelector::new(&strings(&["s:1"]), &[]);
        assert!(selector.on_redirect("r:1"));
        let hint = hint(3, "l:1");
        assert_eq!(selector.next(&hint).as_deref(), Some("r:1"));
        assert_eq!(selector.next(&hint).as_deref(), Some("l:1"));
        assert_eq!(selector.next(&hint).as_deref(), Some("s:1"));
    }

    #[test]
    fn redirects_to_nobody_and_in_circles_end_in_a_pause() {
        let mut selector = ManagerSelector::new(&strings(&["s:1"]), &[]);
        assert!(!selector.on_redirect(""));
        let followed = (0..9).take_while(|_| selector.on_redirect("r:1")).count();
        assert_eq!(followed, 4);
    }

    #[test]
    fn a_leader_that_is_asked_again_is_asked_before_all_others() {
        let mut selector = ManagerSelector::new(&strings(&["gone:1"]), &strings(&["l:1"]));
        assert_eq!(
            selector.next(&ClusterHint::default()).as_deref(),
            Some("l:1")
        );
        selector.prefer("l:1");
        assert_eq!(
            selector.next(&ClusterHint::default()).as_deref(),
            Some("l:1")
        );
        assert_eq!(
            selector.next(&ClusterHint::default()).as_deref(),
            Some("gone:1")
        );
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
