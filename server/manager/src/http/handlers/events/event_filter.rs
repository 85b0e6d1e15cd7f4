//! Filters events by kind and fleet.

use krakend_api::{Event, EventKind};

use crate::http::{auth::caller::ApiCaller, problem::ApiError};

/// Selects the events that a client wants. An event must match all given criteria.
#[derive(Clone, Debug, Default)]
pub struct EventFilter {
    /// The kinds to include. An empty list matches every kind.
    kinds: Vec<EventKind>,
    fleet: Option<String>,
    /// The only fleets whose events a bound token sees.
    visible_fleets: Option<Vec<String>>,
}

impl EventFilter {
    /// Parses a filter from query parameters. `kinds` is a comma-separated list of names.
    pub fn parse(kinds: Option<&str>, fleet: Option<&str>) -> Result<Self, ApiError> {
        let names = kinds.into_iter().flat_map(|kinds| kinds.split(','));
        Ok(Self {
            kinds: names.map(parse_kind).collect::<Result<_, _>>()?,
            fleet: fleet.map(Into::into),
            visible_fleets: None,
        })
    }

    /// Leaves out the events that the caller does not see.
    pub fn for_caller(mut self, caller: &ApiCaller) -> Self {
        self.visible_fleets = caller
            .visible_fleets()
            .map(|fleets| fleets.iter().map(ToString::to_string).collect());
        self
    }

    pub fn matches_all(&self) -> bool {
        self.kinds.is_empty() && self.fleet.is_none() && self.visible_fleets.is_none()
    }

    pub fn matches(&self, event: &Event) -> bool {
        let is_visible = |fleets: &Vec<String>| {
            event
                .fleet
                .as_ref()
                .is_some_and(|fleet| fleets.contains(fleet))
        };
        self.visible_fleets.as_ref().is_none_or(is_visible)
            && (self.kinds.is_empty() || self.kinds.contains(&event.kind))
            && (self.fleet.is_none() || event.fleet == self.fleet)
    }
}

/// Parses an event kind. Unknown names deserialize as `other` for compatibility with newer managers, so they must be rejected
/// explicitly.
fn parse_kind(name: &str) -> Result<EventKind, ApiError> {
    match serde_json::from_value(name.into()) {
        Ok(EventKind::Other) if name != "other" => Err(ApiError::bad_request(
            "bad-query",
            format!(
                "kind is {name:?}: expected comma-separated names like node_down; /v1/openapi.json lists them as EventKind"
            ),
        )),
        Ok(kind) => Ok(kind),
        Err(error) => Err(ApiError::bad_request("bad-query", error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(kind: EventKind, fleet: Option<&str>) -> Event {
        Event {
            term: None,
            index: 1,
            position: 0,
            time: String::new(),
            kind,
            fleet: fleet.map(Into::into),
            subject_id: None,
            subject_name: None,
            version: None,
            message: String::new(),
        }
    }

    #[test]
    fn an_event_is_taken_when_kind_and_fleet_are_as_asked_for() {
        let all = EventFilter::parse(None, None).expect("a filter");
        assert!(all.matches_all() && all.matches(&event(EventKind::NodeDown, None)));
        let some =
            EventFilter::parse(Some("node_down,node_active"), Some("edge")).expect("a filter");
        assert!(!some.matches_all());
        assert!(some.matches(&event(EventKind::NodeActive, Some("edge"))));
        assert!(!some.matches(&event(EventKind::NodeActive, Some("default"))));
        assert!(!some.matches(&event(EventKind::NodeActive, None)));
        assert!(!some.matches(&event(EventKind::NodeJoined, Some("edge"))));
    }

    #[test]
    fn a_kind_that_does_not_exist_is_refused_and_not_waited_for() {
        assert!(EventFilter::parse(Some("other"), None).is_ok());
        for kinds in ["node_dwon", "node_down,", ""] {
            let error = EventFilter::parse(Some(kinds), None).expect_err(kinds);
            assert!(error.0.kind.ends_with("bad-query"), "{kinds}");
        }
    }
}
