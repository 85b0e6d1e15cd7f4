//! Tests the judgement of hosts whose failures no client sees.

use super::exemptions::final_phase;
use super::traffic::TestTraffic;
use crate::rollout::{ChangeImpact, EndpointImpact, JudgeOptions, RolloutPhase};

#[test]
fn only_a_dead_host_that_the_version_adds_fails_it() {
    let impact = EndpointImpact {
        is_changed: true,
        backends_changed: true,
        mirrors_backend_status: true,
        backends: vec!["/stock".into()],
        ..EndpointImpact::default()
    };
    for (hosts, phase) in [
        ([None, Some("http://typo")], RolloutPhase::RolledBack),
        (
            [Some("http://dead"), Some("http://typo")],
            RolloutPhase::RolledBack,
        ),
        (
            [Some("http://dead"), Some("http://dead")],
            RolloutPhase::Complete,
        ),
    ] {
        let impact = ChangeImpact([(("/orders".into(), "GET".into()), impact.clone())].into());
        let traffic = hosts.map(|dead_host| TestTraffic {
            dead_host,
            ..TestTraffic::healthy()
        });
        assert_eq!(
            final_phase(impact, JudgeOptions::default(), traffic),
            phase,
            "{hosts:?}"
        );
    }
}

#[test]
fn a_known_dead_host_does_not_fail_a_new_url_pattern() {
    let impact = EndpointImpact {
        is_changed: true,
        is_added: true,
        backends_changed: true,
        mirrors_backend_status: true,
        backends: vec!["/new".into()],
        ..EndpointImpact::default()
    };
    let impact = ChangeImpact([(("/orders".into(), "GET".into()), impact)].into());
    let traffic = ["/stock", "/new"].map(|backend| TestTraffic {
        backend,
        dead_host: Some("http://dead"),
        ..TestTraffic::healthy()
    });
    assert_eq!(
        final_phase(impact, JudgeOptions::default(), traffic),
        RolloutPhase::Complete
    );
}
