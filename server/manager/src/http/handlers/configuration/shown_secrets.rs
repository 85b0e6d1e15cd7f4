//! Decides which literals of a version a caller sees. A team's members edit its endpoints from there.

use krakend_domain::{ClusterState, FleetName, Team};
use krakend_redact::{placeholder, redact_configuration};
use serde_json::Value;

use super::{ApiCaller, Permission};

pub enum ShownSecrets {
    All,
    OfTeams(Vec<Team>),
}

impl ShownSecrets {
    pub fn for_caller(caller: &ApiCaller, state: &ClusterState, fleet: &FleetName) -> Self {
        if caller.may(Permission::Inspect) {
            return Self::All;
        }
        let teams = state.teams(fleet);
        let own = teams.filter(|(name, _)| caller.may_inspect_team(fleet, name.as_str()));
        Self::OfTeams(own.map(|(_, team)| Team::clone(team)).collect())
    }

    /// Returns whether the document still has a part whose secrets are shown.
    pub fn redact_others(&self, document: &mut Value) -> bool {
        let Self::OfTeams(teams) = self else {
            return true;
        };
        let is_own = |endpoint: &Value| {
            let path = endpoint["endpoint"].as_str();
            path.is_some_and(|path| teams.iter().any(|team| team.owns(path)))
        };
        let endpoints = document["endpoints"].as_array().into_iter().flatten();
        let own = endpoints
            .enumerate()
            .filter(|(_, endpoint)| is_own(endpoint));
        let own = Vec::from_iter(own.map(|(index, endpoint)| (index, endpoint.clone())));
        redact_configuration(document, &mut |_| placeholder(None));
        let shows_any = !own.is_empty();
        for (index, endpoint) in own {
            document["endpoints"][index] = endpoint;
        }
        shows_any
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_member_sees_only_the_literals_of_the_own_team() {
        let endpoint = |path| json!({"endpoint": path, "backend": [{"url_pattern": "/?a=b1c2"}]});
        let mut document = json!({"endpoints": [endpoint("/orders-admin"), endpoint("/orders/1")]});
        let team = Team {
            prefixes: ["/orders".to_owned()].into(),
            ..Team::default()
        };
        assert!(ShownSecrets::OfTeams(vec![team]).redact_others(&mut document));
        assert!(!document["endpoints"][0].to_string().contains("b1c2"));
        assert_eq!(document["endpoints"][1], endpoint("/orders/1"));
    }
}
