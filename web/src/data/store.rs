//! The signals that the page reads, and how they are filled.

use krakend_api::{
    Event, Fleet, GroupStatus, License, Manager, Node, NodeList, Session, Statistics,
};
use leptos::prelude::*;
use leptos::task::spawn_local;
use std::time::Duration;

use super::api;
pub use super::model::{Act, Ask, Connection, Elsewhere, Login, Newest, Remote, Toast};
use super::{browser, follow, stream};
use crate::pure::clock::{self, Zone};
use crate::pure::event;
use crate::pure::follow::CARRIED;
use crate::pure::rollout;
use crate::pure::route::Place;
use crate::pure::series::Now;

/// Events kept for the list and the charts.
const EVENTS_KEPT: usize = 300;
/// So often everything is read again.
const BEAT_S: u64 = 10;
/// The fleet that is there from the beginning.
pub const DEFAULT_FLEET: &str = "default";
/// Changes that come together are fetched together.
const GATHER: Duration = Duration::from_millis(250);

/// Everything on the page. Copies share the signals.
#[derive(Clone, Copy)]
pub struct Store {
    pub login: RwSignal<Login>,
    pub connection: RwSignal<Connection>,
    pub status: RwSignal<Remote<GroupStatus>>,
    pub managers: RwSignal<Remote<Vec<Manager>>>,
    pub nodes: RwSignal<Remote<Vec<Node>>>,
    pub fleet: RwSignal<Remote<Option<Fleet>>>,
    pub fleets: RwSignal<Vec<Fleet>>,
    /// The fleet that all pages show: the one that the address names.
    pub fleet_name: RwSignal<String>,
    /// Path and query.
    pub place: RwSignal<Place>,
    /// Moves whenever what events change is read again; pages read theirs with it.
    pub beat: RwSignal<u64>,
    /// When the next one is due, on the manager's clock.
    pub beat_ms: RwSignal<i64>,
    pub ask: RwSignal<Option<Ask>>,
    /// The question's check boxes, each a value and its label, and the values that are ticked.
    pub choices: RwSignal<Vec<(String, String)>>,
    pub ticked: RwSignal<Vec<String>>,
    pub toast: RwSignal<Option<Toast>>,
    /// Name of the manager that is asked whether it is there.
    pub trying: RwSignal<Option<String>>,
    /// One that answers, while something keeps the reader here.
    pub elsewhere: RwSignal<Option<Elsewhere>>,
    /// True while the list of keys is open.
    pub help: RwSignal<bool>,
    /// `Some(None)`: nothing is published yet.
    pub newest: RwSignal<Remote<Option<Newest>>>,
    pub license: RwSignal<Remote<License>>,
    pub statistics: RwSignal<Remote<Statistics>>,
    pub events: RwSignal<Remote<Vec<Event>>>,
    pub now: RwSignal<Now>,
    /// The manager's clock, moved once a second.
    pub clock_ms: RwSignal<i64>,
    /// The manager's clock minus the browser's.
    skew_ms: RwSignal<i64>,
    /// When the stream was heard last, on the browser's clock.
    heard_ms: RwSignal<i64>,
    refresh_planned: RwSignal<bool>,
    pub range_s: RwSignal<u32>,
    /// Time under the pointer, shared by all charts.
    pub hover: RwSignal<Option<i64>>,
    /// Keys and texts of drafts that this browser did not keep: they end with the page.
    pub unsaved: RwSignal<Vec<(String, String)>>,
}

impl Store {
    /// Empty signals.
    #[must_use]
    pub fn new() -> Self {
        let place = Place::parse(&browser::address());
        let fleet = place.get("fleet").map(str::to_owned);
        let fleet = fleet.or_else(|| browser::recall("fleet"));
        let range = browser::recall("range_s").and_then(|r| r.parse().ok());
        Self {
            login: RwSignal::new(Login::Unknown),
            connection: RwSignal::new(Connection::Connecting),
            status: RwSignal::default(),
            managers: RwSignal::default(),
            nodes: RwSignal::default(),
            fleet: RwSignal::default(),
            fleets: RwSignal::default(),
            fleet_name: RwSignal::new(fleet.unwrap_or_else(|| DEFAULT_FLEET.to_owned())),
            place: RwSignal::new(place),
            beat_ms: RwSignal::default(),
            beat: RwSignal::new(0),
            ask: RwSignal::new(None),
            choices: RwSignal::default(),
            ticked: RwSignal::default(),
            toast: RwSignal::new(None),
            trying: RwSignal::new(None),
            elsewhere: RwSignal::new(None),
            help: RwSignal::new(false),
            newest: RwSignal::default(),
            license: RwSignal::default(),
            statistics: RwSignal::default(),
            events: RwSignal::default(),
            now: RwSignal::default(),
            clock_ms: RwSignal::new(browser::now_ms()),
            skew_ms: RwSignal::new(0),
            heard_ms: RwSignal::new(browser::now_ms()),
            refresh_planned: RwSignal::new(false),
            range_s: RwSignal::new(range.unwrap_or(3600)),
            hover: RwSignal::new(None),
            unsaved: RwSignal::default(),
        }
    }

    /// The reader's zone.
    #[must_use]
    pub fn zone(&self) -> Zone {
        Zone::Reader
    }

    /// The manager's clock now.
    #[must_use]
    pub fn now_ms(&self) -> i64 {
        browser::now_ms() + self.skew_ms.get_untracked()
    }

    /// True while the stream is interrupted: numbers are old then.
    #[must_use]
    pub fn is_stale(&self) -> bool {
        matches!(self.connection.get(), Connection::Reconnecting { .. })
    }

    /// Asks who is signed in: here, or else at the manager that the page comes from.
    pub fn check_session(self) {
        spawn_local(async move {
            let mut session = api::get::<Session>("/v1/session").await;
            let ticket = follow::take_ticket();
            if session.is_err() && !ticket.is_empty() {
                session = api::sign_in(&ticket).await;
            }
            match session {
                Ok(session) => self.signed_in(session),
                Err(_) => self.login.set(Login::Out),
            }
        });
    }

    /// Opens the page for a session.
    pub fn signed_in(self, session: Session) {
        self.connection.set(Connection::Connecting);
        self.heard_ms.set(browser::now_ms());
        self.login.set(Login::In(session));
        self.read_all();
        stream::open(self);
    }

    /// Where this browser keeps the draft of the fleet.
    #[must_use]
    pub fn draft_key(&self) -> String {
        format!("draft:{}", self.fleet_name.get_untracked())
    }

    /// The draft of the fleet, if somebody wrote one.
    #[must_use]
    pub fn draft(&self) -> Option<String> {
        let key = self.draft_key();
        let unsaved = self.unsaved.with_untracked(|all| {
            let mine = all.iter().find(|(of, _)| *of == key);
            mine.map(|(_, text)| text.clone())
        });
        let draft = unsaved.or_else(|| browser::recall(&key));
        draft.filter(|text| !text.is_empty())
    }

    /// Keeps the draft of the fleet in this browser, or, where that has no room for it, as long as the page lives. An empty one is forgotten.
    pub fn keep_draft(&self, text: &str) -> bool {
        let key = self.draft_key();
        let kept = browser::remember(&key, text) || text.is_empty();
        self.unsaved.update(|all| {
            all.retain(|(of, _)| *of != key);
            if !kept {
                all.push((key, text.to_owned()));
            }
        });
        kept
    }

    /// Ends the session here and on the manager.
    pub fn sign_out(self) {
        stream::close();
        spawn_local(async move {
            // When the manager does not answer, the cookie stays valid there: then the page stays as well.
            if api::delete("/v1/session").await.is_ok() {
                // Drafts may hold secrets, and the next one here may be somebody else.
                browser::forget_all_but(&CARRIED);
                self.unsaved.set(Vec::new());
                self.signed_out();
            } else {
                stream::open(self);
            }
        });
    }

    /// Ends the page. Nothing stays with which it could go on elsewhere.
    pub(super) fn signed_out(self) {
        stream::close();
        follow::keep_ticket(String::new());
        self.login.set(Login::Out);
    }

    /// Once a second: moves the clock, notices silence, reads again what no event announces.
    pub fn tick(self, count: u64) {
        if !matches!(self.login.get_untracked(), Login::In(_)) {
            return;
        }
        self.clock_ms.set(self.now_ms());
        let silent_ms = browser::now_ms() - self.heard_ms.get_untracked();
        if silent_ms > 6_000 {
            self.lost();
        }
        if matches!(
            self.connection.get_untracked(),
            Connection::Reconnecting { .. }
        ) {
            if count.is_multiple_of(2) {
                self.read_status();
            }
            if count.is_multiple_of(3) && (stream::is_closed() || silent_ms > 20_000) {
                stream::open(self);
            }
            if count.is_multiple_of(2) {
                follow::step(self, count / 2);
            }
            return;
        }
        let now = self.now_ms();
        if self.beat_ms.get_untracked() <= now {
            let left_s = BEAT_S - count % BEAT_S;
            self.beat_ms.set(now + 1_000 * left_s as i64);
        }
        let publishing = untrack(|| self.is_publishing());
        if count.is_multiple_of(BEAT_S) || (publishing && count.is_multiple_of(2)) {
            self.refresh();
        }
        if count.is_multiple_of(BEAT_S) {
            self.read_statistics();
            // The stream brings them, once the first are there.
            if self.events.with_untracked(|e| e.value.is_none()) {
                self.read_events();
            }
        }
    }

    /// The stream broke or fell silent.
    pub fn lost(self) {
        if matches!(
            self.connection.get_untracked(),
            Connection::Reconnecting { .. }
        ) {
            return;
        }
        let heard_ms = self.heard_ms.get_untracked() + self.skew_ms.get_untracked();
        self.connection.set(Connection::Reconnecting { heard_ms });
        self.read_status();
    }

    /// Anything came through the stream.
    pub fn heard(self) {
        self.heard_ms.set(browser::now_ms());
        let before = self.connection.get_untracked();
        if before != Connection::Live {
            self.connection.set(Connection::Live);
        }
        if matches!(before, Connection::Reconnecting { .. }) {
            self.trying.set(None);
            self.elsewhere.set(None);
            self.read_all();
        }
    }

    /// Reads everything now.
    pub fn read_all(self) {
        self.refresh();
        self.read_statistics();
        self.read_events();
    }

    /// Takes a status, from the stream or from a request.
    pub fn take_status(self, status: GroupStatus) {
        if let Some(at) = clock::parse(&status.now) {
            self.skew_ms.set(at - browser::now_ms());
        }
        let changed = self.status.with_untracked(|old| {
            old.value.as_ref().is_some_and(|old| {
                (&old.leader_id, old.reachable_voters, old.voters)
                    != (&status.leader_id, status.reachable_voters, status.voters)
            })
        });
        self.status.set(Remote {
            value: Some(status),
            failure: None,
        });
        if changed {
            self.refresh_soon();
        }
    }

    /// Takes one event of the stream.
    pub fn take_event(self, event: Event) {
        if !event::is_shown(&event) {
            self.read_statistics();
            return;
        }
        self.events
            .update(|list| event::push(list.value.get_or_insert_default(), event, EVENTS_KEPT));
        self.refresh_soon();
    }

    /// Takes the live figures.
    pub fn take_live(self, nodes: Option<NodeList>, now: Now) {
        self.now.set(now);
        // Of many nodes only some messages tell.
        let Some(nodes) = nodes else {
            return;
        };
        let more = nodes.next_cursor.is_some();
        let told = nodes.nodes.last().filter(|_| more).map(|n| n.id.clone());
        let mut all = nodes.nodes;
        if let Some(told) = told {
            // The stream tells the first page; what lies beyond stays until it is read again.
            self.nodes.with_untracked(|n| {
                let beyond = n.value.iter().flatten().filter(|n| n.id > told);
                all.extend(beyond.cloned());
            });
        }
        self.take_nodes(all);
    }

    pub(super) fn take_nodes(self, mut nodes: Vec<Node>) {
        self.fleet_name
            .with_untracked(|name| nodes.retain(|node| node.fleet == *name));
        rollout::sort_trouble_first(&mut nodes);
        self.nodes.set(Remote {
            value: Some(nodes),
            failure: None,
        });
    }

    /// Reads everything that events change, a moment from now.
    pub fn refresh_soon(self) {
        self.refresh_in(GATHER);
    }

    pub(super) fn refresh_in(self, wait: Duration) {
        if self.refresh_planned.get_untracked() {
            return;
        }
        self.refresh_planned.set(true);
        set_timeout(
            move || {
                self.refresh_planned.set(false);
                self.refresh();
            },
            wait,
        );
    }

    /// Reads everything that events change.
    pub fn refresh(self) {
        self.beat.update(|beat| *beat += 1);
        self.read_status();
        self.read_managers();
        self.read_license();
        self.read_fleets();
        self.read_nodes();
        self.read_newest();
    }
}
