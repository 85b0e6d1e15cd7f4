//! The application's shared state: the signals that the pages read, and the methods that update them.

use krakend_api::{
    Event, Fleet, GroupStatus, License, Manager, Node, NodeList, Session, Statistics,
};
use leptos::prelude::*;
use leptos::task::spawn_local;
use std::time::Duration;

use super::api;
use super::drafts::StoredDraft;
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
use crate::pure::scope::PresetRange;
use crate::pure::series::LiveMetrics;

/// The number of recent events that are retained for the event list and the charts.
const MAX_EVENTS: usize = 300;
/// The interval at which all data is refetched.
const REFRESH_INTERVAL_S: u64 = 10;
/// The fleet that every group starts with.
pub const DEFAULT_FLEET: &str = "default";
/// The delay that lets a burst of changes share one refresh.
const REFRESH_DEBOUNCE: Duration = Duration::from_millis(250);

/// The state that all pages share. Copies refer to the same signals.
#[derive(Clone, Copy)]
pub struct AppStore {
    pub login: RwSignal<LoginState>,
    pub connection: RwSignal<EventStreamState>,
    pub status: RwSignal<RemoteData<GroupStatus>>,
    pub managers: RwSignal<RemoteData<Vec<Manager>>>,
    pub nodes: RwSignal<RemoteData<Vec<Node>>>,
    pub fleet: RwSignal<RemoteData<Option<Fleet>>>,
    pub fleets: RwSignal<Vec<Fleet>>,
    /// The selected fleet, which all pages show. It follows the URL.
    pub fleet_name: RwSignal<String>,
    /// The parsed path and query of the current URL.
    pub location: RwSignal<PageLocation>,
    /// Incremented on every refresh. Pages track it to refetch their own resources.
    pub refresh_count: RwSignal<u64>,
    /// The time of the next periodic refresh, on the manager's clock.
    pub next_refresh_ms: RwSignal<i64>,
    pub prompt: RwSignal<Option<ConfirmPrompt>>,
    /// The fleet that the confirmation dialog names.
    pub prompt_fleet: RwSignal<Option<String>>,
    /// Whether the page was opened without a fleet, and has not chosen one yet.
    pub(super) is_first_visit: RwSignal<bool>,
    /// The confirmation dialog's check boxes as (value, label) pairs, and the values that are checked.
    pub prompt_options: RwSignal<Vec<(String, String)>>,
    pub checked_options: RwSignal<Vec<String>>,
    pub toast: RwSignal<Option<ToastMessage>>,
    /// The name of the manager that is being probed for a failover.
    pub probed_manager: RwSignal<Option<String>>,
    /// A reachable manager to offer the user when the failover cannot be automatic.
    pub failover_target: RwSignal<Option<FailoverTarget>>,
    /// Whether the keyboard shortcuts dialog is open.
    pub help_open: RwSignal<bool>,
    /// The fleet's newest version. A value of `Some(None)` means that nothing has been published yet.
    pub newest: RwSignal<RemoteData<Option<NewestVersion>>>,
    pub license: RwSignal<RemoteData<License>>,
    pub statistics: RwSignal<RemoteData<Statistics>>,
    pub events: RwSignal<RemoteData<Vec<Event>>>,
    pub live_metrics: RwSignal<LiveMetrics>,
    /// The manager's clock, updated once a second.
    pub clock_ms: RwSignal<i64>,
    /// The manager's clock minus the browser's.
    skew_ms: RwSignal<i64>,
    /// The time of the event stream's last message, on the browser's clock.
    last_message_ms: RwSignal<i64>,
    refresh_scheduled: RwSignal<bool>,
    pub range_s: RwSignal<u32>,
    /// Time under the pointer, shared by all charts.
    pub hover: RwSignal<Option<i64>>,
    /// The drafts that could not be saved in local storage. They are lost when the page closes.
    pub unsaved_drafts: RwSignal<Vec<StoredDraft>>,
    /// Incremented when another tab has changed a draft, so that an open editor loads its draft again.
    pub draft_revision: RwSignal<u64>,
}

impl AppStore {
    /// Creates a store that has no data yet, with the preferences from the URL and local storage.
    #[must_use]
    pub fn new() -> Self {
        let location = PageLocation::parse(&browser::current_url());
        let fleet = location.get("fleet").map(str::to_owned);
        let fleet = fleet.or_else(|| browser::storage_get("fleet"));
        let stored_range = browser::storage_get("range_s").and_then(|text| text.parse().ok());
        let range = PresetRange::of_location(&location)
            .map(|range| range.seconds)
            .or(stored_range);
        let is_first_visit = location.get("fleet").is_none();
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
            prompt_fleet: RwSignal::new(None),
            is_first_visit: RwSignal::new(is_first_visit),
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
            draft_revision: RwSignal::default(),
        }
    }

    /// Returns the user's time zone.
    #[must_use]
    pub fn zone(&self) -> TimeZone {
        TimeZone::Local
    }

    /// Returns the current time on the manager's clock.
    #[must_use]
    pub fn now_ms(&self) -> i64 {
        browser::now_ms() + self.skew_ms.get_untracked()
    }

    /// Whether the event stream is interrupted, so that the displayed data is out of date.
    #[must_use]
    pub fn is_stale(&self) -> bool {
        matches!(self.connection.get(), EventStreamState::Reconnecting { .. })
    }

    /// Checks for an existing session. If there is none, tries to sign in with the ticket from a failover.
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

    /// Stores the session, fetches all data and opens the event stream.
    pub fn on_signed_in(self, session: Session) {
        self.connection.set(EventStreamState::Connecting);
        self.last_message_ms.set(browser::now_ms());
        let selected = self.fleet_name.get_untracked();
        if let Some(visible) = session.visible_fleets()
            && !visible.contains(&selected.as_str())
            && let Some(&own) = visible.first()
        {
            self.fleet_name.set(own.into());
            super::navigation::update_query(self, &[("fleet", own)]);
        }
        self.login.set(LoginState::SignedIn(session));
        self.fetch_all();
        stream::open(self);
    }

    /// Ends the session here and on the manager.
    pub fn sign_out(self) {
        stream::close();
        spawn_local(async move {
            // If the request fails, the session cookie remains valid, so the page stays signed in as well.
            if let Err(failure) = api::delete("/v1/session").await {
                stream::open(self);
                self.show_toast(
                    format!("You are still signed in. {}", failure.message()),
                    true,
                );
            } else {
                // Drafts may contain secrets, and a different user may sign in next.
                browser::storage_clear_except(&PREFERENCE_KEYS);
                self.unsaved_drafts.set(Vec::new());
                self.on_signed_out();
                self.is_first_visit.set(true);
                super::navigation::update_query(self, &[("team", "")]);
            }
        });
    }

    /// Returns to the sign-in page. Also drops the ticket, so that the session cannot continue at another manager.
    pub(super) fn on_signed_out(self) {
        stream::close();
        failover::set_ticket(String::new());
        self.login.set(LoginState::SignedOut);
    }

    /// Runs once a second. Advances the clock, detects a stalled event stream, and polls for changes that no event announces.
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
            // After the first successful fetch, the stream delivers new events.
            if self.events.with_untracked(|e| e.value.is_none()) {
                self.fetch_events();
            }
        }
    }

    /// Enters the reconnecting state after the event stream failed or stalled.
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

    /// Records that the event stream delivered a message. After an interruption, refetches all data.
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

    /// Refetches all data immediately.
    pub fn fetch_all(self) {
        self.refresh();
        self.fetch_statistics();
        self.fetch_events();
    }

    /// Stores a group status from the event stream or from a request, and updates the clock skew.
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

    /// Handles an event from the stream.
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

    /// Stores the metrics and the node list of a `live` message.
    pub fn set_live_metrics(self, nodes: Option<NodeList>, metrics: LiveMetrics) {
        self.live_metrics.set(metrics);
        // In a large fleet, only some messages carry the node list.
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
            // The stream carries only the first page of nodes. Retain the others until the next fetch.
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

    /// Schedules a refresh after a short debounce delay.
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

    /// Refetches all data that an event can change.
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
