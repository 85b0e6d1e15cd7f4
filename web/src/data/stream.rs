//! The server-sent event stream. At most one is open at a time, and this module owns its `EventSource`.

use krakend_api::{Event, GroupStatus, Latency, NodeList};
use leptos::prelude::*;
use serde::Deserialize;
use std::cell::RefCell;
use wasm_bindgen::JsCast;
use wasm_bindgen::closure::Closure;
use web_sys::{EventSource, MessageEvent};

use super::failover;
use super::store::{AppStore, LoginState};
use crate::pure::event::STREAM_KINDS;
use crate::pure::route;
use crate::pure::series::LiveMetrics;

/// The payload of a `live` message.
#[derive(Deserialize)]
struct LiveMessage {
    nodes: Option<NodeList>,
    statistics: LiveMetricsPayload,
}

#[derive(Deserialize)]
struct LiveMetricsPayload {
    now_requests_per_s: Option<f64>,
    now_errors_per_s: Option<f64>,
    #[serde(default)]
    now_latency: Latency,
}

/// The open stream with the closures that it calls.
struct OpenEventStream {
    source: EventSource,
    _on_message: Closure<dyn FnMut(MessageEvent)>,
    _on_error: Closure<dyn FnMut(web_sys::Event)>,
}

thread_local! {
    static STREAM: RefCell<Option<OpenEventStream>> = const { RefCell::new(None) };
}

/// Opens the event stream, closing any previous one.
pub fn open(store: AppStore) {
    close();
    let fleet = route::encode(&store.fleet_name.get_untracked());
    let Ok(source) = EventSource::new(&format!("/v1/events?fleet={fleet}")) else {
        store.on_stream_lost();
        return;
    };
    let on_message = Closure::<dyn FnMut(MessageEvent)>::new(move |message: MessageEvent| {
        handle(store, &message)
    });
    let on_error =
        Closure::<dyn FnMut(web_sys::Event)>::new(move |_: web_sys::Event| store.on_stream_lost());
    let listener = on_message.as_ref().unchecked_ref();
    for kind in STREAM_KINDS.iter().chain(&["heartbeat", "live", "ticket"]) {
        source
            .add_event_listener_with_callback(kind, listener)
            .unwrap_or_default();
    }
    source.set_onerror(Some(on_error.as_ref().unchecked_ref()));
    STREAM.with_borrow_mut(|open| {
        *open = Some(OpenEventStream {
            source,
            _on_message: on_message,
            _on_error: on_error,
        });
    });
}

/// Closes the event stream if it is open.
pub fn close() {
    if let Some(open) = STREAM.with_borrow_mut(Option::take) {
        open.source.set_onerror(None);
        open.source.close();
    }
}

/// Closes the stream while the page is in the back/forward cache. A browser allows only six connections to a manager, so the
/// streams of cached pages would leave none for later pages.
pub fn close_while_hidden(store: AppStore) {
    let Some(window) = web_sys::window() else {
        return;
    };
    let on_page_hide = Closure::<dyn FnMut()>::new(close);
    let on_page_show = Closure::<dyn FnMut()>::new(move || {
        if is_closed() && matches!(store.login.get_untracked(), LoginState::SignedIn(_)) {
            open(store);
        }
    });
    window.set_onpagehide(Some(on_page_hide.as_ref().unchecked_ref()));
    window.set_onpageshow(Some(on_page_show.as_ref().unchecked_ref()));
    on_page_hide.forget();
    on_page_show.forget();
}

/// True when the browser has given up on the stream, or none was opened.
pub fn is_closed() -> bool {
    STREAM.with_borrow(|open| {
        open.as_ref()
            .is_none_or(|open| open.source.ready_state() == EventSource::CLOSED)
    })
}

fn handle(store: AppStore, message: &MessageEvent) {
    store.on_stream_message();
    let Some(data) = message.data().as_string() else {
        return;
    };
    match message.type_().as_str() {
        "heartbeat" => {
            if let Ok(status) = serde_json::from_str::<GroupStatus>(&data) {
                store.set_status(status);
            }
        }
        "live" => {
            if let Ok(live) = serde_json::from_str::<LiveMessage>(&data) {
                store.set_live_metrics(
                    live.nodes,
                    LiveMetrics {
                        requests_per_s: live.statistics.now_requests_per_s,
                        errors_per_s: live.statistics.now_errors_per_s,
                        latency: live.statistics.now_latency,
                    },
                );
            }
        }
        "ticket" => failover::set_ticket(data),
        _ => {
            if let Ok(event) = serde_json::from_str::<Event>(&data) {
                store.add_event(event);
            }
        }
    }
}
