//! The signals that the page reads, and how they are filled.

use krakend_api::{
    Event, Fleet, GroupStatus, License, Manager, Node, NodeList, Session, Statistics,
};
use leptos::prelude::*;
use leptos::task::spawn_local;
use std::time::Duration;

use super::api;
pub use super::model::{
    AsyncAction, ConfirmPrompt, EventStreamState, FailoverTarget, LoginState, NewestVersion,
    RemoteData, ToastMessage,
};
use super::{browser, failover, stream};
use crate::pure::clock::{self, TimeZone};
use crate::pure::event;
use crate::pure::failover::PREFERENCE_KEYS;
use crate::pure::rollout;
use crate::pure::route::PageLocation;
use crate::pure::series::LiveMetrics;

/// Events kept for the list and the charts.
const MAX_EVENTS: usize = 300;
/// So often everything is read again.
const REFRESH_INTERVAL_S: u64 = 10;
/// The fleet that is there from the beginning.
pub const DEFAULT_FLEET: &str = "default";
/// Changes that come together are fetched together.
const REFRESH_DEBOUNCE: Duration = Duration::from_millis(250);

/// Everything on the page. Copies share the signals.
#[derive(Clone, Copy)]
pub struct AppStore {
    pub login: RwSignal<LoginState>,
    pub connection: RwSignal<EventStreamState>,
    pub status: RwSignal<RemoteData<GroupStatus>>,
    pub managers: RwSignal<RemoteData<Vec<Manager>>>,
    pub nodes: RwSignal<RemoteData<Vec<Node>>>,
    pub fleet: RwSignal<RemoteData<Option<Fleet>>>,
    pub fleets: RwSignal<Vec<Fleet>>,
    /// The fleet that all pages show: the one that the address names.
    pub fleet_name: RwSignal<String>,
    /// Path and query.
    pub location: RwSignal<PageLocation>,
    /// Moves whenever what events change is read again; pages read theirs with it.
    pub refresh_count: RwSignal<u64>,
    /// When the next one is due, on the manager's clock.
    pub next_refresh_ms: RwSignal<i64>,
    pub prompt: RwSignal<Option<ConfirmPrompt>>,
    /// The question's check boxes, each a value and its label, and the values that are ticked.
    pub prompt_options: RwSignal<Vec<(String, String)>>,
    pub checked_options: RwSignal<Vec<String>>,
    pub toast: RwSignal<Option<ToastMessage>>,
    /// Name of the manager that is asked whether it is there.
    pub probed_manager: RwSignal<Option<String>>,
    /// One that answers, while something keeps the reader here.
    pub failover_target: RwSignal<Option<FailoverTarget>>,
    /// True while the list of keys is open.
    pub help_open: RwSignal<bool>,
    /// `Some(None)`: nothing is published yet.
    pub newest: RwSignal<RemoteData<Option<NewestVersion>>>,
    pub license: RwSignal<RemoteData<License>>,
    pub statistics: RwSignal<RemoteData<Statistics>>,
    pub events: RwSignal<RemoteData<Vec<Event>>>,
    pub live_metrics: RwSignal<LiveMetrics>,
    /// The manager's clock, moved once a second.
    pub clock_ms: RwSignal<i64>,
    /// The manager's clock minus the browser's.
    skew_ms: RwSignal<i64>,
    /// When the stream was heard last, on the browser's clock.
    last_message_ms: RwSignal<i64>,
    refresh_scheduled: RwSignal<bool>,
    pub range_s: RwSignal<u32>,
    /// Time under the pointer, shared by all charts.
    pub hover: RwSignal<Option<i64>>,
    /// Keys and texts of drafts that this browser did not keep: they end with the page.
    pub unsaved_drafts: RwSignal<Vec<(String, String)>>,
}

impl AppStore {
    /// Empty signals.
    #[must_use]
    pub fn new() -> Self {
        let location = PageLocation::parse(&browser::current_url());
        let fleet = location.get("fleet").map(str::to_owned);
        let fleet = fleet.or_else(|| browser::storage_get("fleet"));
        let range = browser::storage_get("range_s").and_then(|r| r.parse().ok());
        Self {
            login: RwSignal::new(LoginState::Unknown),
            connection: RwSignal::new(EventStreamState::Connecting),
            status: RwSignal::default(),
            managers: RwSignal::default(),
            nodes: RwSignal::default(),
            fleet: RwSignal::default(),
            fleets: RwSignal::default(),
            fleet_name: RwSignal::new(fleet.unwrap_or_else(|| DEFAULT_FLEET.to_owned())),
            location: RwSignal::new(location),
            next_refresh_ms: RwSignal::default(),
            refresh_count: RwSignal::new(0),
            prompt: RwSignal::new(None),
            prompt_options: RwSignal::default(),
            checked_options: RwSignal::default(),
            toast: RwSignal::new(None),
            probed_manager: RwSignal::new(None),
            failover_target: RwSignal::new(None),
            help_open: RwSignal::new(false),
            newest: RwSignal::default(),
            license: RwSignal::default(),
            statistics: RwSignal::default(),
            events: RwSignal::default(),
            live_metrics: RwSignal::default(),
            clock_ms: RwSignal::new(browser::now_ms()),
            skew_ms: RwSignal::new(0),
            last_message_ms: RwSignal::new(browser::now_ms()),
            refresh_scheduled: RwSignal::new(false),
            range_s: RwSignal::new(range.unwrap_or(3600)),
            hover: RwSignal::new(None),
            unsaved_drafts: RwSignal::default(),
        }
    }

    /// The reader's zone.
    #[must_use]
    pub fn zone(&self) -> TimeZone {
        TimeZone::Local
    }

    /// The manager's clock now.
    #[must_use]
    pub fn now_ms(&self) -> i64 {
        browser::now_ms() + self.skew_ms.get_untracked()
    }

    /// True while the stream is interrupted: numbers are old then.
    #[must_use]
    pub fn is_stale(&self) -> bool {
        matches!(self.connection.get(), EventStreamState::Reconnecting { .. })
    }

    /// Asks who is signed in: here, or else at the manager that the page comes from.
    pub fn check_session(self) {
        spawn_local(async move {
            let mut session = api::get::<Session>("/v1/session").await;
            let ticket = failover::take_ticket();
            if session.is_err() && !ticket.is_empty() {
                session = api::sign_in(&ticket).await;
            }
            match session {
                Ok(session) => self.on_signed_in(session),
                Err(_) => self.login.set(LoginState::SignedOut),
            }
        });
    }

    /// Opens the page for a session.
    pub fn on_signed_in(self, session: Session) {
        self.connection.set(EventStreamState::Connecting);
        self.last_message_ms.set(browser::now_ms());
        self.login.set(LoginState::SignedIn(session));
        self.fetch_all();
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
        let unsaved_drafts = self.unsaved_drafts.with_untracked(|all| {
            let entry = all.iter().find(|(entry_key, _)| *entry_key == key);
            entry.map(|(_, text)| text.clone())
        });
        let draft = unsaved_drafts.or_else(|| browser::storage_get(&key));
        draft.filter(|text| !text.is_empty())
    }

    /// Keeps the draft of the fleet in this browser, or, where that has no room for it, as long as the page lives. An empty one is forgotten.
    pub fn save_draft(&self, text: &str) -> bool {
        let key = self.draft_key();
        let is_saved = browser::storage_set(&key, text) || text.is_empty();
        self.unsaved_drafts.update(|all| {
            all.retain(|(entry_key, _)| *entry_key != key);
            if !is_saved {
                all.push((key, text.to_owned()));
            }
        });
        is_saved
    }

    /// Ends the session here and on the manager.
    pub fn sign_out(self) {
        stream::close();
        spawn_local(async move {
            // When the manager does not answer, the cookie stays valid there: then the page stays as well.
            if api::delete("/v1/session").await.is_ok() {
                // Drafts may hold secrets, and the next one here may be somebody else.
                browser::storage_clear_except(&PREFERENCE_KEYS);
                self.unsaved_drafts.set(Vec::new());
                self.on_signed_out();
            } else {
                stream::open(self);
            }
        });
    }

    /// Ends the page. Nothing stays with which it could go on elsewhere.
    pub(super) fn on_signed_out(self) {
        stream::close();
        failover::set_ticket(String::new());
        self.login.set(LoginState::SignedOut);
    }

    /// Once a second: moves the clock, notices silence, reads again what no event announces.
    pub fn tick(self, count: u64) {
        if !matches!(self.login.get_untracked(), LoginState::SignedIn(_)) {
            return;
        }
        self.clock_ms.set(self.now_ms());
        let silent_ms = browser::now_ms() - self.last_message_ms.get_untracked();
        if silent_ms > 6_000 {
            self.on_stream_lost();
        }
        if matches!(
            self.connection.get_untracked(),
            EventStreamState::Reconnecting { .. }
        ) {
            if count.is_multiple_of(2) {
                self.fetch_status();
            }
            if count.is_multiple_of(3) && (stream::is_closed() || silent_ms > 20_000) {
                stream::open(self);
            }
            if count.is_multiple_of(2) {
                failover::probe_next_manager(self, count / 2);
            }
            return;
        }
        let now = self.now_ms();
        if self.next_refresh_ms.get_untracked() <= now {
            let left_s = REFRESH_INTERVAL_S - count % REFRESH_INTERVAL_S;
            self.next_refresh_ms.set(now + 1_000 * left_s as i64);
        }
        let publishing = untrack(|| self.is_publishing());
        if count.is_multiple_of(REFRESH_INTERVAL_S) || (publishing && count.is_multiple_of(2)) {
            self.refresh();
        }
        if count.is_multiple_of(REFRESH_INTERVAL_S) {
            self.fetch_statistics();
            // The stream brings them, once the first are there.
            if self.events.with_untracked(|e| e.value.is_none()) {
                self.fetch_events();
            }
        }
    }

    /// The stream broke or fell silent.
    pub fn on_stream_lost(self) {
        if matches!(
            self.connection.get_untracked(),
            EventStreamState::Reconnecting { .. }
        ) {
            return;
        }
        let last_message_ms = self.last_message_ms.get_untracked() + self.skew_ms.get_untracked();
        self.connection
            .set(EventStreamState::Reconnecting { last_message_ms });
        self.fetch_status();
    }

    /// Anything came through the stream.
    pub fn on_stream_message(self) {
        self.last_message_ms.set(browser::now_ms());
        let before = self.connection.get_untracked();
        if before != EventStreamState::Live {
            self.connection.set(EventStreamState::Live);
        }
        if matches!(before, EventStreamState::Reconnecting { .. }) {
            self.probed_manager.set(None);
            self.failover_target.set(None);
            self.fetch_all();
        }
    }

    /// Reads everything now.
    pub fn fetch_all(self) {
        self.refresh();
        self.fetch_statistics();
        self.fetch_events();
    }

    /// Takes a status, from the stream or from a request.
    pub fn set_status(self, status: GroupStatus) {
        if let Some(at) = clock::parse(&status.now) {
            self.skew_ms.set(at - browser::now_ms());
        }
        let changed = self.status.with_untracked(|old| {
            old.value.as_ref().is_some_and(|old| {
                (&old.leader_id, old.reachable_voters, old.voters)
                    != (&status.leader_id, status.reachable_voters, status.voters)
            })
        });
        self.status.set(RemoteData {
            value: Some(status),
            failure: None,
        });
        if changed {
            self.refresh_soon();
        }
    }

    /// Takes one event of the stream.
    pub fn add_event(self, event: Event) {
        if !event::is_visible(&event) {
            self.fetch_statistics();
            return;
        }
        self.events.update(|list| {
            event::insert_sorted(list.value.get_or_insert_default(), event, MAX_EVENTS)
        });
        self.refresh_soon();
    }

    /// Takes the live figures.
    pub fn set_live_metrics(self, nodes: Option<NodeList>, metrics: LiveMetrics) {
        self.live_metrics.set(metrics);
        // Of many nodes only some messages tell.
        let Some(nodes) = nodes else {
            return;
        };
        let has_more = nodes.next_cursor.is_some();
        let last_id = nodes
            .nodes
            .last()
            .filter(|_| has_more)
            .map(|n| n.id.clone());
        let mut all = nodes.nodes;
        if let Some(last_id) = last_id {
            // The stream tells the first page; what lies beyond stays until it is read again.
            self.nodes.with_untracked(|n| {
                let beyond = n.value.iter().flatten().filter(|n| n.id > last_id);
                all.extend(beyond.cloned());
            });
        }
        self.set_nodes(all);
    }

    pub(super) fn set_nodes(self, mut nodes: Vec<Node>) {
        self.fleet_name
            .with_untracked(|name| nodes.retain(|node| node.fleet == *name));
        rollout::sort_unhealthy_first(&mut nodes);
        self.nodes.set(RemoteData {
            value: Some(nodes),
            failure: None,
        });
    }

    /// Reads everything that events change, a moment from now.
    pub fn refresh_soon(self) {
        self.refresh_in(REFRESH_DEBOUNCE);
    }

    pub(super) fn refresh_in(self, delay: Duration) {
        if self.refresh_scheduled.get_untracked() {
            return;
        }
        self.refresh_scheduled.set(true);
        set_timeout(
            move || {
                self.refresh_scheduled.set(false);
                self.refresh();
            },
            delay,
        );
    }

    /// Reads everything that events change.
    pub fn refresh(self) {
        self.refresh_count
            .update(|refresh_count| *refresh_count += 1);
        self.fetch_status();
        self.fetch_managers();
        self.fetch_license();
        self.fetch_fleets();
        self.fetch_nodes();
        self.fetch_newest_version();
    }
}
