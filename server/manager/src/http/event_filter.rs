use krakend_api::{Event, EventKind};

use super::problem::Failure;

/// Which events a reader wants: those for which everything holds that was asked for.
#[derive(Clone, Debug, Default)]
pub struct EventFilter {
    /// Empty: all.
    kinds: Vec<EventKind>,
    fleet: Option<String>,
}

impl EventFilter {
    /// `kinds` are names with commas between them.
    pub fn of(kinds: Option<&str>, fleet: Option<&str>) -> Result<Self, Failure> {
        let names = kinds.into_iter().flat_map(|kinds| kinds.split(','));
        Ok(Self {
            kinds: names.map(kind).collect::<Result<_, _>>()?,
            fleet: fleet.map(Into::into),
        })
    }

    pub fn takes_all(&self) -> bool {
        self.kinds.is_empty() && self.fleet.is_none()
    }

    pub fn takes(&self, event: &Event) -> bool {
        (self.kinds.is_empty() || self.kinds.contains(&event.kind))
            && (self.fleet.is_none() || event.fleet == self.fleet)
    }
}

/// `other` is what an event of a newer manager is read as, so every unknown name would be taken for it.
fn kind(name: &str) -> Result<EventKind, Failure> {
    match serde_json::from_value(name.into()) {
        Ok(EventKind::Other) if name != "other" => Err(Failure::bad_request(
            "bad-query",
            format!(
                "kind is {name:?}: expected comma-separated names like node_down; /v1/openapi.json lists them as EventKind"
            ),
        )),
        Ok(kind) => Ok(kind),
        Err(error) => Err(Failure::bad_request("bad-query", error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(kind: EventKind, fleet: Option<&str>) -> Event {
        Event {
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
        let all = EventFilter::of(None, None).expect("a filter");
        assert!(all.takes_all() && all.takes(&event(EventKind::NodeDown, None)));
        let some = EventFilter::of(Some("node_down,node_active"), Some("edge")).expect("a filter");
        assert!(!some.takes_all());
        assert!(some.takes(&event(EventKind::NodeActive, Some("edge"))));
        assert!(!some.takes(&event(EventKind::NodeActive, Some("default"))));
        assert!(!some.takes(&event(EventKind::NodeActive, None)));
        assert!(!some.takes(&event(EventKind::NodeJoined, Some("edge"))));
    }

    #[test]
    fn a_kind_that_does_not_exist_is_refused_and_not_waited_for() {
        assert!(EventFilter::of(Some("other"), None).is_ok());
        for kinds in ["node_dwon", "node_down,", ""] {
            let failure = EventFilter::of(Some(kinds), None).expect_err(kinds);
            assert!(failure.0.kind.ends_with("bad-query"), "{kinds}");
        }
    }
}
