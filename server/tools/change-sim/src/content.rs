//! The documents that owners publish. Each owner has one endpoint, whose backend path names its content.

use krakend_domain::Owner;
use serde_json::{Value, json};

pub const HOST: &str = "backend:8080";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Slot {
    Platform,
    Orders,
    /// This team comes and goes. Without it, its endpoint is the platform's.
    Billing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Content(pub u8);

/// The content of each endpoint in a document.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct View([Option<Content>; 3]);

impl Slot {
    pub const ALL: [Self; 3] = [Self::Platform, Self::Orders, Self::Billing];

    pub fn path(self) -> &'static str {
        match self {
            Self::Platform => "/home",
            Self::Orders => "/orders",
            Self::Billing => "/billing",
        }
    }

    pub fn owner(self) -> Owner {
        match self {
            Self::Platform => Owner::Platform,
            team => Owner::Team(team.path()[1..].into()),
        }
    }
}

impl Content {
    pub const COUNT: u8 = 24;

    pub fn fails_canary(self) -> bool {
        self.0 % 6 == 5
    }

    /// Whether the judge can name the endpoint that fails.
    pub fn has_attributable_failure(self) -> bool {
        self.0 % 12 == 5
    }

    /// As with a missing secret or a failing spec.
    pub fn is_refused_by_nodes(self) -> bool {
        self.0 % 12 == 4
    }

    pub fn crashes_after_rollout(self) -> bool {
        self.0 == 10
    }

    /// For the platform, whether it sets the root's `host`.
    pub fn has_default_host(self) -> bool {
        self.0 % 2 == 1
    }

    /// For a team, whether it relies on the root's `host`.
    pub fn needs_default_host(self) -> bool {
        self.0 % 6 == 3
    }

    /// For the platform, the content that it also has at the path of the team `billing`.
    pub fn billing_endpoint(self) -> Option<Self> {
        (self.0 % 6 == 2).then_some(self)
    }

    pub fn document(self, slot: Slot) -> Vec<u8> {
        let hosts = json!([format!("http://{HOST}")]);
        let mut backend = json!({ "url_pattern": format!("/{}", self.0) });
        if slot == Slot::Platform || !self.needs_default_host() {
            backend["host"] = hosts.clone();
        }
        let mut document =
            json!({ "endpoints": [{ "endpoint": slot.path(), "backend": [backend] }] });
        if slot == Slot::Platform {
            document["version"] = 3.into();
            if self.billing_endpoint().is_some() {
                let billing = json!({ "endpoint": Slot::Billing.path(), "backend": [backend] });
                document["endpoints"] = json!([document["endpoints"][0], billing]);
            }
            if self.has_default_host() {
                document["host"] = hosts;
            }
        }
        document.to_string().into_bytes()
    }
}

impl View {
    pub fn of(document: &Value) -> Self {
        let endpoints = document["endpoints"]
            .as_array()
            .map_or(&[][..], Vec::as_slice);
        Self(Slot::ALL.map(|slot| {
            let endpoint = endpoints
                .iter()
                .find(|endpoint| endpoint["endpoint"] == slot.path())?;
            let pattern = endpoint["backend"][0]["url_pattern"].as_str()?;
            pattern[1..].parse().ok().map(Content)
        }))
    }

    pub fn get(self, slot: Slot) -> Option<Content> {
        self.0[slot as usize]
    }

    pub fn with(mut self, slot: Slot, content: Option<Content>) -> Self {
        self.0[slot as usize] = content;
        self
    }

    pub fn is_refused_by_nodes(self) -> bool {
        self.0
            .into_iter()
            .flatten()
            .any(Content::is_refused_by_nodes)
    }

    /// The team whose endpoint has no host in this document.
    pub fn team_without_host(self) -> Option<Slot> {
        if self
            .get(Slot::Platform)
            .is_some_and(Content::has_default_host)
        {
            return None;
        }
        let mut teams = [Slot::Orders, Slot::Billing].into_iter();
        teams.find(|team| self.get(*team).is_some_and(Content::needs_default_host))
    }
}
