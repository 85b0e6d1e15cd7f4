//! The fleet's configuration status. The sidebar badge, verdict, overview, tables and version list all derive it from here.

use krakend_api::{
    Fleet, GatewayKind, Node, RolloutChange, RolloutPhase, RolloutProgress, RolloutSummary,
    VersionSummary,
};

use super::event::StatusMark;
use super::format;
use super::rollout::{self, ApplyStatus};

/// The fleet's effective version, and the nodes' progress in applying it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FleetConfigStatus {
    /// The effective version: the newest, or the one that the nodes rolled back to.
    pub version: u64,
    pub progress: RolloutProgress,
    /// The newest version, if it failed and was rolled back.
    pub failed: Option<u64>,
    /// The fleet's newest staged rollout, whether running or finished.
    pub staged: Option<RolloutSummary>,
}

impl FleetConfigStatus {
    /// Computes the status. `reported` is a manager's progress report for the `newest` version. `nodes` is more recent, so it
    /// takes precedence once it has loaded.
    #[must_use]
    pub fn new(
        newest: u64,
        reported: &RolloutProgress,
        fleet: Option<&Fleet>,
        nodes: Option<&[Node]>,
    ) -> Self {
        // Ignore fleet data that was fetched before this version was published.
        let fleet = fleet.filter(|fleet| fleet.version >= Some(newest));
        let staged = fleet.and_then(|fleet| fleet.rollout.clone());
        let version = match &staged {
            Some(it) if !it.phase.is_over() => it.version,
            Some(_) => fleet.and_then(|f| f.completed_version).unwrap_or(newest),
            None => newest,
        };
        let mut progress = nodes.map_or_else(
            || reported.clone(),
            |n| rollout::progress(n, version, reported),
        );
        if version != newest {
            progress.took_ms = None;
        }
        Self {
            version,
            progress,
            failed: (version < newest).then_some(newest),
            staged,
        }
    }

    /// Returns the staged rollout, unless it has finished.
    #[must_use]
    pub fn active_rollout(&self) -> Option<&RolloutSummary> {
        self.staged.as_ref().filter(|it| !it.phase.is_over())
    }

    /// Whether nodes are switching right now, so that frequent polling is worthwhile. A waiting rollout does not count, because
    /// it may wait for hours.
    #[must_use]
    pub fn is_switching(&self) -> bool {
        use RolloutPhase::{Canary, Pending, Rolling, RollingBack};
        match &self.staged {
            Some(it) => matches!(it.phase, Pending | Canary | Rolling | RollingBack),
            None => rollout::is_running(&self.progress),
        }
    }

    /// Summarises the rollout in progress, if any: `Publishing v7`, `v7 awaits approval`.
    #[must_use]
    pub fn headline(&self) -> Option<(StatusMark, String)> {
        match self.active_rollout() {
            Some(it) => Some((phase(it.phase).0, title(it))),
            None if self.is_switching() => Some((
                StatusMark::Applying,
                format!("Publishing v{}", self.version),
            )),
            None => None,
        }
    }

    /// Returns the progress of the current rollout. A restart or engine change does not change the version, so its progress comes
    /// from the rollout's own counts.
    #[must_use]
    pub fn active_progress(&self) -> RolloutProgress {
        match self.active_rollout() {
            Some(it) if it.change != RolloutChange::Version => RolloutProgress {
                applied: it.nodes_switched,
                pending: it.nodes.saturating_sub(it.nodes_switched),
                total: it.nodes,
                ..RolloutProgress::default()
            },
            _ => self.progress.clone(),
        }
    }

    /// Returns the status mark next to the version in the sidebar.
    #[must_use]
    pub fn mark(&self) -> Option<StatusMark> {
        if self.progress.refused > 0 {
            return Some(StatusMark::Refused);
        }
        let active = self.headline().map(|(mark, _)| mark);
        active.or(self.failed.map(|_| StatusMark::RolledBack))
    }

    /// Returns the status mark and label of a version in the version list.
    #[must_use]
    pub fn version_label(&self, version: &VersionSummary, nodes: &[Node]) -> (StatusMark, String) {
        let number = version.number;
        let (running, all) = rollout::count_on_version(nodes, number);
        let on = format::n_of_m(running.into(), all.into());
        let is_for_version = |it: &&RolloutSummary| rolls_out_version(it, number);
        let staged = self
            .staged
            .as_ref()
            .filter(is_for_version)
            .map(|it| it.phase);
        let staged = staged.or(version.rollout_phase);
        if let Some(staged) = staged.filter(|it| *it != RolloutPhase::Complete) {
            let (mark, label) = phase(staged);
            return match running {
                0 => (mark, label.to_owned()),
                _ => (mark, format!("{label}, {on}")),
            };
        }
        if let Some(refused) = refusal_text(nodes, number) {
            return (StatusMark::Refused, refused);
        }
        let is_effective = number == self.version;
        let is_base = self
            .active_rollout()
            .is_some_and(|it| it.from_version == number);
        match running {
            _ if is_effective && self.staged.is_none() && self.is_switching() => {
                (StatusMark::Applying, format!("publishing, {on}"))
            }
            _ if is_effective && all == 0 => (StatusMark::Pending, "no nodes yet".to_owned()),
            _ if is_effective || is_base => (StatusMark::Applied, format!("on {on}")),
            0 => (StatusMark::Applied, "replaced".to_owned()),
            _ => (StatusMark::Held, format!("still on {on}")),
        }
    }
}

/// Whether `rollout` is the one that deploys `version`.
#[must_use]
pub fn rolls_out_version(rollout: &RolloutSummary, version: u64) -> bool {
    rollout.change == RolloutChange::Version && rollout.version == version
}

fn refusal_text(nodes: &[Node], version: u64) -> Option<String> {
    let refuses = |n: &&Node| {
        n.desired_version == Some(version) && rollout::apply_status(n) == ApplyStatus::Refused
    };
    let mut refusing = nodes.iter().filter(refuses);
    let first = &refusing.next()?.name;
    Some(match refusing.count() as u64 {
        0 => format!("refused by {first}"),
        more => format!("refused by {first} and {} more", format::integer(more)),
    })
}

/// Returns the status mark and label of a rollout phase.
#[must_use]
pub fn phase(phase: RolloutPhase) -> (StatusMark, &'static str) {
    match phase {
        RolloutPhase::Pending => (StatusMark::Applying, "preparing"),
        RolloutPhase::Canary => (StatusMark::Applying, "canary"),
        RolloutPhase::Rolling => (StatusMark::Applying, "publishing"),
        RolloutPhase::Verifying => (StatusMark::Applying, "verifying"),
        RolloutPhase::AwaitingApproval => (StatusMark::Held, "to approve"),
        RolloutPhase::Paused => (StatusMark::Held, "paused"),
        RolloutPhase::Halted => (StatusMark::Refused, "halted"),
        RolloutPhase::RollingBack => (StatusMark::RolledBack, "rolling back"),
        RolloutPhase::RolledBack => (StatusMark::RolledBack, "rolled back"),
        RolloutPhase::Complete => (StatusMark::Applied, "complete"),
        RolloutPhase::Superseded => (StatusMark::Removed, "superseded"),
    }
}

/// Names the change that is rolled out, for use inside a sentence: `v7`, `the restart`.
#[must_use]
pub fn subject(rollout: &RolloutSummary) -> String {
    match rollout.change {
        RolloutChange::Version => format!("v{}", rollout.version),
        RolloutChange::Restart => "the restart".to_owned(),
        RolloutChange::Gateway => "the engine change".to_owned(),
    }
}

/// Returns a short title with the rollout's change and phase.
#[must_use]
pub fn title(rollout: &RolloutSummary) -> String {
    use RolloutChange::{Gateway, Restart, Version};
    let subject = subject(rollout);
    let engine = match rollout.gateway {
        Some(GatewayKind::Krakend) => "KrakenD",
        _ => "the embedded engine",
    };
    let state = match (rollout.phase, rollout.change) {
        (RolloutPhase::AwaitingApproval, _) => "awaits approval",
        (RolloutPhase::Paused, _) => "is paused",
        (RolloutPhase::Halted, _) => "is halted",
        (RolloutPhase::Superseded, _) => "was superseded",
        (RolloutPhase::RollingBack | RolloutPhase::RolledBack, Restart) => "was stopped",
        (RolloutPhase::RolledBack, _) => "was rolled back",
        (RolloutPhase::RollingBack, _) => return format!("Rolling back {subject}"),
        (RolloutPhase::Complete, Version) => return format!("Published {subject}"),
        (RolloutPhase::Complete, Restart) => return "Restarted all gateways".to_owned(),
        (RolloutPhase::Complete, Gateway) => return format!("Changed to {engine}"),
        (_, Version) => return format!("Publishing {subject}"),
        (_, Restart) => return "Restarting all gateways".to_owned(),
        (_, Gateway) => return format!("Changing to {engine}"),
    };
    format!("{} {state}", subject.replace("the ", "The "))
}

/// Returns the generation and digest that a node should serve, as far as they are known. With staged rollouts, they can differ
/// from the fleet's.
#[must_use]
pub fn desired_config(node: &Node, fleet: &Fleet) -> (Option<u64>, Option<String>) {
    let is_newest = node.desired_version == fleet.version;
    match rollout::apply_status(node) {
        _ if fleet.rollout.is_none() => (Some(fleet.generation), fleet.digest.clone()),
        ApplyStatus::Applied => (node.applied_generation, node.applied_digest.clone()),
        _ => (None, fleet.digest.clone().filter(|_| is_newest)),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::pure::rollout::tests::node;

    /// Returns a rollout from v1 to v2 that has switched one of three nodes.
    pub(crate) fn summary(phase: RolloutPhase) -> RolloutSummary {
        RolloutSummary {
            blocking_nodes: Vec::new(),
            not_judged: false,
            awaits_review: false,
            reviewed_by: None,
            changes: Vec::new(),
            notes: Vec::new(),
            unconfirmed_nodes: Vec::new(),
            id: 1,
            fleet: "default".to_owned(),
            change: RolloutChange::Version,
            version: 2,
            from_version: 1,
            gateway: None,
            author: "maria".to_owned(),
            phase,
            message: String::new(),
            reason: None,
            started_at: "1970-01-01T00:00:00Z".to_owned(),
            ended_at: None,
            watched_until: None,
            nodes: 3,
            nodes_switched: 1,
            actions: Vec::new(),
        }
    }

    fn fleet(rollout: RolloutSummary) -> Fleet {
        Fleet {
            version: Some(2),
            digest: Some("new".to_owned()),
            completed_version: Some(1),
            rollout: Some(rollout),
            ..Fleet::default()
        }
    }

    /// Three nodes, of which the first `switched` serve v2.
    pub(crate) fn nodes(switched: usize) -> Vec<Node> {
        let mut nodes = vec![node("a"), node("b"), node("c")];
        for node in &mut nodes[..switched] {
            (node.desired_version, node.applied_version) = (Some(2), Some(2));
        }
        nodes
    }

    pub(crate) fn fleet_status(rollout: RolloutSummary, nodes: &[Node]) -> FleetConfigStatus {
        let reported = RolloutProgress::default();
        FleetConfigStatus::new(2, &reported, Some(&fleet(rollout)), Some(nodes))
    }

    fn label_of(
        status: &FleetConfigStatus,
        nodes: &[Node],
        number: u64,
        phase: Option<RolloutPhase>,
    ) -> String {
        let version = VersionSummary {
            status: None,
            replaces: None,
            is_rollback: false,
            from_pipeline: false,
            teams: Vec::new(),
            number,
            digest: String::new(),
            parent: None,
            author: String::new(),
            message: String::new(),
            published_at: String::new(),
            size_bytes: 0,
            pruned: false,
            rollout_phase: phase,
        };
        status.version_label(&version, nodes).1
    }

    #[test]
    fn nodes_whose_turn_has_not_come_are_not_behind() {
        let nodes = nodes(1);
        let status = fleet_status(summary(RolloutPhase::AwaitingApproval), &nodes);
        let headline = (StatusMark::Held, "v2 awaits approval".to_owned());
        assert_eq!(status.headline(), Some(headline));
        assert!(!status.is_switching());
        assert_eq!(label_of(&status, &nodes, 2, None), "to approve, 1 of 3");
        assert_eq!(label_of(&status, &nodes, 1, None), "on 2 of 3");
    }

    #[test]
    fn a_version_that_was_rolled_back_is_not_being_published() {
        let nodes = nodes(0);
        let status = fleet_status(summary(RolloutPhase::RolledBack), &nodes);
        assert_eq!((status.version, status.failed), (1, Some(2)));
        assert_eq!((status.progress.applied, status.progress.total), (3, 3));
        assert_eq!(
            (status.headline(), status.mark()),
            (None, Some(StatusMark::RolledBack))
        );
        assert_eq!(label_of(&status, &nodes, 2, None), "rolled back");
        assert_eq!(label_of(&status, &nodes, 1, None), "on 3 of 3");
    }

    #[test]
    fn a_restart_after_a_failure_counts_its_own_nodes_and_the_version_stays_failed() {
        let restart = RolloutSummary {
            change: RolloutChange::Restart,
            version: 1,
            ..summary(RolloutPhase::Paused)
        };
        let nodes = nodes(0);
        let status = fleet_status(restart, &nodes);
        assert_eq!(
            status.headline().expect("it runs").1,
            "The restart is paused"
        );
        assert_eq!(
            (status.active_progress().applied, status.progress.applied),
            (1, 3)
        );
        let failed = Some(RolloutPhase::RolledBack);
        assert_eq!(label_of(&status, &nodes, 2, failed), "rolled back");
        assert_eq!(label_of(&status, &nodes, 1, None), "on 3 of 3");
    }

    #[test]
    fn a_version_for_all_at_once_is_published_until_all_have_it() {
        let reported = RolloutProgress::default();
        // The fleet was fetched before v3 was published.
        let old = fleet(summary(RolloutPhase::RolledBack));
        let status = FleetConfigStatus::new(3, &reported, Some(&old), Some(&nodes(0)));
        assert_eq!(status.headline().expect("it runs").1, "Publishing v3");
        assert_eq!(label_of(&status, &nodes(0), 3, None), "publishing, 0 of 3");
        assert_eq!(label_of(&status, &nodes(0), 1, None), "still on 3 of 3");
        assert_eq!(
            FleetConfigStatus::new(2, &reported, None, Some(&nodes(3))).mark(),
            None
        );
    }

    #[test]
    fn a_node_that_waits_for_its_turn_is_not_to_have_the_newest_digest() {
        let fleet = fleet(summary(RolloutPhase::Canary));
        let mut waiting = node("a");
        waiting.applied_digest = Some("old".to_owned());
        assert_eq!(desired_config(&waiting, &fleet).1.as_deref(), Some("old"));
        waiting.desired_version = Some(2);
        assert_eq!(
            desired_config(&waiting, &fleet),
            (None, Some("new".to_owned()))
        );
    }
}
