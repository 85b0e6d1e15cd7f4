//! Builds the list of items that need an operator's attention, most severe first.

use krakend_api::{
    Alarm, GroupStatus, License, LicenseState, Manager, ManagerRole, Node, NodeState,
};

use super::clock::{self, TimeZone};
use super::config_status::FleetConfigStatus;
use super::event::StatusMark;
use super::format;
use super::rollout::{self, ApplyStatus};
use super::{route, verdict};

/// One entry of the "Needs attention" list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttentionItem {
    pub mark: StatusMark,
    pub title: String,
    pub detail: String,
    /// The page where the operator can deal with the item.
    pub href: String,
}

/// The data that the list is built from. Fields that have not loaded yet are empty.
#[derive(Clone, Copy, Debug)]
pub struct AttentionInputs<'a> {
    /// The name of the selected fleet.
    pub fleet: &'a str,
    pub status: Option<&'a GroupStatus>,
    pub managers: &'a [Manager],
    pub nodes: &'a [Node],
    pub config_status: Option<&'a FleetConfigStatus>,
    pub license: Option<&'a License>,
    pub now_ms: i64,
    pub zone: TimeZone,
}

/// Returns the items that need attention, most severe first.
#[must_use]
pub fn items(inputs: &AttentionInputs<'_>) -> Vec<AttentionItem> {
    let mut out = Vec::new();
    add_no_leader(inputs, &mut out);
    add_alarms(inputs, true, &mut out);
    add_managers(inputs, &mut out);
    add_nodes(inputs, &mut out);
    out.extend(rollout_item(inputs));
    if let Some(license) = inputs.license {
        add_license(inputs, license, &mut out);
    }
    add_alarms(inputs, false, &mut out);
    out
}

/// Returns an item for the rollout in progress, unless an alarm already reports it.
fn rollout_item(inputs: &AttentionInputs<'_>) -> Option<AttentionItem> {
    let config_status = inputs.config_status?;
    let (mark, title) = config_status.headline()?;
    let alarms = inputs.status.map_or(&[][..], |s| &s.alarms);
    let is_about_rollout =
        |it: &Alarm| is_rollout_alarm(&it.kind) && it.fleet.as_deref() == Some(inputs.fleet);
    let has_alarm = config_status
        .active_rollout()
        .is_some_and(|it| it.reason.is_some())
        && alarms.iter().any(is_about_rollout);
    (!has_alarm).then(|| AttentionItem {
        mark,
        title,
        detail: rollout::progress_text(&config_status.active_progress()),
        href: "/configuration".to_owned(),
    })
}

fn is_rollout_alarm(kind: &str) -> bool {
    kind.starts_with("rollout-")
}

/// Adds either the `urgent` alarms, which affect clients or rollouts and are listed first, or all the others.
fn add_alarms(inputs: &AttentionInputs<'_>, urgent: bool, out: &mut Vec<AttentionItem>) {
    for alarm in inputs.status.map_or(&[][..], |s| &s.alarms) {
        let affects_clients = alarm.kind.ends_with("-failing") || verdict::is_outage(&alarm.kind);
        if (affects_clients || is_rollout_alarm(&alarm.kind)) == urgent {
            let other_fleet = alarm.fleet.as_deref().filter(|f| *f != inputs.fleet);
            // Some messages already start with the fleet's name.
            let prefix = other_fleet.filter(|_| !alarm.message.starts_with("fleet "));
            let prefix = prefix.map_or_else(String::new, |fleet| format!("fleet {fleet}: "));
            out.push(AttentionItem {
                mark: StatusMark::Unreachable,
                title: format::capitalize(&alarm.kind.replace('-', " ")),
                detail: prefix + &alarm.message,
                href: route::with_fleet(alarm_page(&alarm.kind), other_fleet.unwrap_or_default()),
            });
        }
    }
}

/// Returns the page for dealing with an alarm, based on the first word of its kind.
fn alarm_page(kind: &str) -> &'static str {
    match kind.split('-').next().unwrap_or_default() {
        "requests" | "endpoint" | "backend" | "traffic" => "/traffic",
        "endpoints" | "rollout" => "/configuration",
        "node" | "gateway" | "statistics" | "gossip" | "duplicate" => "/nodes",
        "drift" => "/configuration/drift",
        "license" | "no" => "/licence",
        "clock" | "disk" | "state" | "states" | "damaged" | "taking" | "secret" | "wrong"
        | "left" => "/managers",
        _ => "/events",
    }
}

/// Adds an item if there is no leader. It comes first, because nothing else can be fixed without a leader.
fn add_no_leader(inputs: &AttentionInputs<'_>, out: &mut Vec<AttentionItem>) {
    if let Some(status) = inputs.status
        && status.leader_id.is_none()
    {
        out.push(AttentionItem {
            mark: StatusMark::ManagerUnreachable,
            title: "No leader".to_owned(),
            detail: format!(
                "{} of {} managers needed",
                status.voters / 2 + 1,
                status.voters
            ),
            href: "/managers".to_owned(),
        });
    }
}

fn add_managers(inputs: &AttentionInputs<'_>, out: &mut Vec<AttentionItem>) {
    for manager in inputs
        .managers
        .iter()
        .filter(|m| m.role == ManagerRole::Unreachable)
    {
        out.push(AttentionItem {
            mark: StatusMark::ManagerUnreachable,
            title: "Manager unreachable".to_owned(),
            detail: manager.name.clone(),
            href: "/managers".to_owned(),
        });
    }
}

fn add_nodes(inputs: &AttentionInputs<'_>, out: &mut Vec<AttentionItem>) {
    for node in inputs.nodes {
        let (mark, title) = match (node.state, rollout::apply_status(node)) {
            (NodeState::Unreachable | NodeState::Down | NodeState::Removed, _)
                if node.free_version_since.is_some() =>
            {
                (StatusMark::Down, "Node on the free version".to_owned())
            }
            (NodeState::Down, _) => (StatusMark::Down, "Node down".to_owned()),
            (NodeState::Unreachable, _) => (StatusMark::Unreachable, "Node unreachable".to_owned()),
            (NodeState::Active, ApplyStatus::Refused) => (
                StatusMark::Refused,
                format!("Refused v{}", node.desired_version.unwrap_or_default()),
            ),
            (NodeState::Active, ApplyStatus::Applied) if node.ready == Some(false) => {
                (StatusMark::Unreachable, "Node not ready".to_owned())
            }
            (NodeState::Active, _) if !node.holds_seat => {
                (StatusMark::Pending, "Node without a seat".to_owned())
            }
            (NodeState::Active, _) if node.draining_since.is_some() => {
                (StatusMark::Held, "Node drained".to_owned())
            }
            _ => continue,
        };
        let unresponsive = matches!(node.state, NodeState::Down | NodeState::Unreachable);
        let since = node.free_version_since.as_ref();
        let since = match since.or(node.draining_since.as_ref()) {
            Some(since) => clock::parse(since),
            None => clock::parse(&node.state_since).filter(|_| unresponsive),
        };
        out.push(AttentionItem {
            mark,
            title,
            href: format!("/nodes/{}", node.id),
            detail: match since {
                Some(at) => format!(
                    "{}, {}",
                    node.name,
                    format::duration_short(inputs.now_ms - at)
                ),
                None => node.name.clone(),
            },
        });
    }
}

fn add_license(inputs: &AttentionInputs<'_>, license: &License, out: &mut Vec<AttentionItem>) {
    let day = |text: &Option<String>| {
        text.as_deref().and_then(clock::parse).map_or_else(
            || format::NO_DATA.to_owned(),
            |at| inputs.zone.format_day(at, inputs.now_ms),
        )
    };
    let (title, detail) = match license.state {
        LicenseState::Valid => ("", String::new()),
        LicenseState::Expiring => (
            "Licence expires",
            match license.days_left {
                Some(days) => format!("{}, in {days} d", day(&license.expires_at)),
                None => day(&license.expires_at),
            },
        ),
        LicenseState::Grace => (
            "Licence expired, grace period",
            format!("until {}", day(&license.grace_ends_at)),
        ),
        // Running without a licence is a deliberate choice and needs no attention.
        LicenseState::Free if license.subscriber.is_none() => ("", String::new()),
        LicenseState::Free => ("Licence expired", "the free limit applies".to_owned()),
    };
    if !title.is_empty() {
        out.push(AttentionItem {
            mark: StatusMark::Expiring,
            title: title.to_owned(),
            detail,
            href: "/licence".to_owned(),
        });
    }
    if license.over_by > 0 {
        out.push(AttentionItem {
            mark: StatusMark::Expiring,
            title: "More nodes than seats".to_owned(),
            detail: format!("{} over", format::integer(license.over_by.into())),
            href: "/licence".to_owned(),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pure::config_status::tests::{fleet_status, nodes, summary};
    use crate::pure::rollout::tests::node;
    use crate::pure::verdict::tests::status;
    use krakend_api::{RolloutPhase, RolloutReason};

    fn license(state: LicenseState) -> License {
        License {
            state,
            subscriber: Some("Acme".to_owned()),
            level: "Business".to_owned(),
            max_nodes: 15,
            seats_used: 12,
            over_by: 0,
            features: Vec::new(),
            not_before: None,
            expires_at: Some("2026-12-14T00:00:00Z".to_owned()),
            grace_ends_at: None,
            days_left: Some(27),
            free_max_nodes: 3,
            group: None,
            notice_days: None,
            checks: Vec::new(),
            installed_by: None,
            installed_at: None,
            signed_with: None,
        }
    }

    fn items_for(status: &GroupStatus, nodes: &[Node], license: &License) -> Vec<AttentionItem> {
        items(&AttentionInputs {
            fleet: "default",
            status: Some(status),
            managers: &[],
            nodes,
            config_status: None,
            license: Some(license),
            now_ms: clock::parse("2026-11-17T13:03:12Z").expect("valid"),
            zone: TimeZone::default(),
        })
    }

    #[test]
    fn nothing_is_listed_while_all_is_well() {
        assert!(items_for(&status(), &[node("a")], &license(LicenseState::Valid)).is_empty());
    }

    #[test]
    fn a_problem_is_listed_with_its_subject_and_age() {
        let mut unresponsive = node("gw-par-3");
        unresponsive.state = NodeState::Unreachable;
        let list = items_for(&status(), &[unresponsive], &license(LicenseState::Expiring));
        assert_eq!(list[0].detail, "gw-par-3, 3 min");
        assert_eq!(list[1].title, "Licence expires");
        assert_eq!(list[1].detail, "14 Dec, in 27 d");
    }

    #[test]
    fn alarms_of_the_group_are_listed_in_words() {
        let mut alarmed = status();
        alarmed.alarms.push(Alarm {
            kind: "clock-skew".to_owned(),
            message: "cm-3 is 6 s off".to_owned(),
            since: String::new(),
            fleet: None,
        });
        let list = items_for(&alarmed, &[node("a")], &license(LicenseState::Valid));
        assert_eq!(list[0].title, "Clock skew");
        assert_eq!(list[0].href, "/managers");
    }

    #[test]
    fn a_lost_leader_comes_before_every_alarm() {
        let mut leaderless = status();
        leaderless.leader_id = None;
        leaderless.alarms.push(Alarm {
            kind: "requests-failing".to_owned(),
            message: String::new(),
            since: String::new(),
            fleet: None,
        });
        let list = items_for(&leaderless, &[], &license(LicenseState::Valid));
        let texts: Vec<_> = list.iter().map(|it| it.title.as_str()).collect();
        assert_eq!(texts, ["No leader", "Requests failing"]);
    }

    #[test]
    fn failing_requests_come_first_and_lead_to_the_traffic() {
        let mut failing = status();
        for kind in ["disk-low", "requests-failing"] {
            failing.alarms.push(Alarm {
                kind: kind.to_owned(),
                message: String::new(),
                since: String::new(),
                fleet: Some("default".to_owned()),
            });
        }
        let mut drained = node("gw-1");
        drained.draining_since = Some("2026-11-17T13:00:12Z".to_owned());
        let list = items_for(&failing, &[drained], &license(LicenseState::Valid));
        let texts: Vec<_> = list.iter().map(|it| it.title.as_str()).collect();
        assert_eq!(texts, ["Requests failing", "Node drained", "Disk low"]);
        assert_eq!(list[0].href, "/traffic");
        assert_eq!(list[1].detail, "gw-1, 3 min");
    }

    #[test]
    fn an_alarm_of_another_fleet_names_it_and_leads_there() {
        let mut alarmed = status();
        for message in ["fleet edge: 12 % of requests fail", "GET /a: 12 % fail"] {
            alarmed.alarms.push(Alarm {
                kind: "requests-failing".to_owned(),
                message: message.to_owned(),
                since: String::new(),
                fleet: Some("edge".to_owned()),
            });
        }
        let list = items_for(&alarmed, &[node("a")], &license(LicenseState::Valid));
        let texts: Vec<_> = list.iter().map(|it| it.detail.as_str()).collect();
        assert_eq!(
            texts,
            [
                "fleet edge: 12 % of requests fail",
                "fleet edge: GET /a: 12 % fail"
            ]
        );
        assert_eq!(list[0].href, "/traffic?fleet=edge");
    }

    #[test]
    fn a_rollout_is_listed_once_while_it_runs_and_not_after_it_went_back() {
        let listed = |status: &GroupStatus, phase| {
            let mut rollout = summary(phase);
            rollout.reason = Some(RolloutReason {
                expect: None,
                kind: "errors".to_owned(),
                message: String::new(),
                node: None,
            });
            let nodes = nodes(0);
            let list = items(&AttentionInputs {
                fleet: "default",
                status: Some(status),
                managers: &[],
                nodes: &nodes,
                config_status: Some(&fleet_status(rollout, &nodes)),
                license: None,
                now_ms: 0,
                zone: TimeZone::default(),
            });
            list.into_iter()
                .map(|it| it.title + " " + &it.href)
                .collect::<Vec<_>>()
        };
        let mut status = status();
        assert!(listed(&status, RolloutPhase::RolledBack).is_empty());
        assert_eq!(
            listed(&status, RolloutPhase::Halted),
            ["v2 is halted /configuration"]
        );
        status.alarms.push(Alarm {
            kind: "rollout-halted".to_owned(),
            message: String::new(),
            since: String::new(),
            fleet: Some("default".to_owned()),
        });
        assert_eq!(
            listed(&status, RolloutPhase::Halted),
            ["Rollout halted /configuration"]
        );
    }

    #[test]
    fn running_on_the_free_limits_by_choice_needs_no_attention() {
        let mut free = license(LicenseState::Free);
        free.subscriber = None;
        assert!(items_for(&status(), &[node("a")], &free).is_empty());
    }

    #[test]
    fn a_node_that_is_gone_and_serves_on_by_itself_is_listed_as_on_the_free_version() {
        let mut alone = node("gw-1");
        alone.free_version_since = Some("2026-11-17T11:03:12Z".to_owned());
        let items_for_node = |node: &Node| {
            let nodes = std::slice::from_ref(node);
            items_for(&status(), nodes, &license(LicenseState::Valid))
        };
        assert!(items_for_node(&alone).is_empty(), "it is back");
        for state in [NodeState::Unreachable, NodeState::Down, NodeState::Removed] {
            alone.state = state;
            let list = items_for_node(&alone);
            assert_eq!(list.len(), 1);
            assert_eq!(list[0].title, "Node on the free version");
            assert_eq!(list[0].detail, "gw-1, 2 h");
        }
    }
}
