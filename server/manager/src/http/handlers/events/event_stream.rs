//! One subscriber's stream of Server-Sent Events: the events, interleaved with live statistics or resume markers.

use std::{convert::Infallible, fmt::Write, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::Stream;
use krakend_domain::{ClusterEvent, FleetName, WatchTopic};
use krakend_raft::StateView;
use serde::Serialize;
use tokio::sync::OwnedSemaphorePermit;

use super::{cannot_resume, event_filter::EventFilter, events_gone_error};
use crate::{
    clock, group_metrics,
    http::{
        ApiContext,
        auth::{caller::ApiCaller, ticket},
        handlers::{group, nodes, statistics},
        read,
        shared::increment,
        to_api,
    },
};

const LIVE_UPDATE_INTERVAL: Duration = Duration::from_secs(2);
/// How often a stream without live statistics sends a message, so that both ends notice a dead connection.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// Fleets up to this size include the node list in every live update. Larger fleets include it in every fifth, by which time each
/// node has a new sample. The loss of a node is still reported by an event.
const MAX_NODES_IN_EACH_UPDATE: usize = 100;
/// Target size of one write. The log entry that reaches this size is still sent whole.
const CHUNK_BYTES: usize = 64 * 1024;

/// A client of the event stream, and the data that it subscribed to.
pub struct EventSubscriber {
    pub caller: ApiCaller,
    pub filter: EventFilter,
    /// The fleet whose live statistics are sent, if any.
    pub live_fleet: Option<FleetName>,
}

/// Streams events, with live statistics in between. All events of a log entry go out in one write. A chunk is produced only after
/// the previous one was consumed, so a slow subscriber costs one chunk of memory; a stalled one is disconnected.
pub fn stream(
    api: Arc<ApiContext>,
    subscriber: EventSubscriber,
    mut after: (u64, u32),
    permit: OwnedSemaphorePermit,
) -> impl Stream<Item = Result<Bytes, Infallible>> {
    async_stream::stream! {
        let _permit = permit;
        let mut changes = api.watch.receiver(WatchTopic::Events);
        let mut ticks = tokio::time::interval(match subscriber.live_fleet {
            Some(_) => LIVE_UPDATE_INTERVAL,
            None => KEEPALIVE_INTERVAL,
        });
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut tick_count = 0_u32;
        loop {
            changes.borrow_and_update();
            match next_step(&api, &subscriber, after) {
                EventStreamStep::Events(chunk, last) => {
                    after = last;
                    if !chunk.is_empty() {
                        yield Ok(chunk);
                    }
                    continue;
                }
                EventStreamStep::FinalMessage(chunk) => {
                    yield Ok(chunk);
                    return;
                }
                EventStreamStep::End => return,
                EventStreamStep::Wait => {}
            }
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                _ = ticks.tick() => {
                    match periodic_messages(&api, &subscriber, after, tick_count).await {
                        Some(messages) => yield Ok(messages),
                        None => return,
                    }
                    tick_count = tick_count.wrapping_add(1);
                }
                () = api.stop.cancelled() => return,
            }
        }
    }
}

enum EventStreamStep {
    Events(Bytes, (u64, u32)),
    /// A last message to send before the stream ends.
    FinalMessage(Bytes),
    End,
    Wait,
}

/// Decides what to send next. The result holds no reference to the cluster state, so a slow subscriber does not keep an old state
/// alive.
fn next_step(api: &ApiContext, subscriber: &EventSubscriber, after: (u64, u32)) -> EventStreamStep {
    // A quarantined manager ends the stream. The subscriber can resume on another manager.
    let Ok(StateView { state, .. }) = read::local_view(api) else {
        return EventStreamStep::End;
    };
    if !subscriber.caller.is_valid(api, &state) {
        return EventStreamStep::End;
    }
    if cannot_resume(&state, after) {
        increment(&api.shared.counters.streams_gone);
        let problem = events_gone_error(&state, after.0).0;
        return EventStreamStep::FinalMessage(sse_message("gone", None, &problem).into());
    }
    match encode_chunk(state.events_after(after), &subscriber.filter) {
        Some((text, last)) => EventStreamStep::Events(text.into(), last),
        None => EventStreamStep::Wait,
    }
}

/// Encodes the events of whole log entries until the chunk is full. Returns the text, which is empty if no event matches the
/// filter, and the id of the last event scanned.
fn encode_chunk<'a>(
    events: impl Iterator<Item = &'a ClusterEvent>,
    filter: &EventFilter,
) -> Option<(String, (u64, u32))> {
    let mut text = String::new();
    let mut last = None;
    for event in events {
        let full = text.len() >= CHUNK_BYTES;
        if full && last.is_some_and(|(index, _)| index != event.index) {
            break;
        }
        let id = (event.index, event.position);
        last = Some(id);
        let api_event = to_api::event(event);
        if filter.matches(&api_event) {
            let kind = serde_json::to_value(api_event.kind).unwrap_or_default();
            text.push_str(&sse_message(
                kind.as_str().unwrap_or("other"),
                Some(id),
                &api_event,
            ));
        }
    }
    last.map(|last| (text, last))
}

/// One message of an event stream. JSON has no line breaks, so the data is one line.
fn sse_message<T: Serialize>(kind: &str, id: Option<(u64, u32)>, data: &T) -> String {
    let mut text = String::new();
    if let Some((index, position)) = id {
        // Writing into a string cannot fail.
        let _ = writeln!(text, "id: {index}.{position}");
    }
    let data = serde_json::to_string(data).unwrap_or_default();
    let _ = write!(text, "event: {kind}\ndata: {data}\n\n");
    text
}

/// The messages that are sent on each timer tick while there are no matching events.
async fn periodic_messages(
    api: &ApiContext,
    subscriber: &EventSubscriber,
    after: (u64, u32),
    tick_count: u32,
) -> Option<Bytes> {
    let mut text = if subscriber.live_fleet.is_some() && subscriber.filter.matches_all() {
        String::new()
    } else {
        resume_marker(after)
    };
    if let Some(fleet) = &subscriber.live_fleet {
        text.push_str(&live_messages(api, &subscriber.caller, fleet, tick_count).await?);
        let now_ms = api.group.inspect(clock::group_time_ms);
        if let Some(ticket) = ticket::issue(&api.trust.ring(), &subscriber.caller, now_ms) {
            // Writing into a string cannot fail.
            let _ = write!(text, "event: ticket\ndata: {ticket}\n\n");
        }
    }
    Some(text.into())
}

/// A message with an id and no data. It advances the subscriber's resume position past filtered events, which will eventually be
/// pruned.
fn resume_marker((index, position): (u64, u32)) -> String {
    match position {
        u32::MAX => format!("id: {index}\n\n"),
        position => format!("id: {index}.{position}\n\n"),
    }
}

/// Builds the `heartbeat` and `live` messages. Returns `None` if this manager is quarantined, because its state cannot be
/// trusted.
async fn live_messages(
    api: &ApiContext,
    caller: &ApiCaller,
    fleet: &FleetName,
    tick_count: u32,
) -> Option<String> {
    let (observed, metrics) = tokio::join!(
        group::observed_status(api),
        group_metrics::current_metrics(&api.metrics)
    );
    let view = read::local_view(api).ok()?;
    let (requests, errors, sketch) = statistics::current_rates(&view.state, fleet, clock::now_ms());
    let is_small_fleet = view
        .state
        .nodes_of(fleet)
        .nth(MAX_NODES_IN_EACH_UPDATE)
        .is_none();
    let includes_nodes = is_small_fleet || tick_count.is_multiple_of(5);
    let update = serde_json::json!({
        "nodes": includes_nodes.then(|| nodes::first_page(api, &view.state, fleet)),
        "managers": group::manager_list(&view, &observed, &metrics),
        "statistics": {
            "now_requests_per_s": requests,
            "now_errors_per_s": errors,
            "now_latency": to_api::latency(&sketch),
        },
    });
    let mut text = sse_message(
        "heartbeat",
        None,
        &group::group_status(api, caller, &view, &observed),
    );
    text.push_str(&sse_message("live", None, &update));
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::handlers::events;

    fn event(index: u64, position: u32, length: usize) -> ClusterEvent {
        ClusterEvent {
            index,
            position,
            time_ms: 0,
            kind: krakend_domain::EventKind::NodeJoined,
            fleet: None,
            subject_id: None,
            subject_name: None,
            version: None,
            message: "x".repeat(length),
        }
    }

    #[test]
    fn an_entry_is_never_split_between_two_writes() {
        let events = [
            event(1, 0, 10),
            event(2, 0, CHUNK_BYTES),
            event(2, 1, 10),
            event(3, 0, 10),
        ];
        let all = EventFilter::default();
        let (text, last) = encode_chunk(events.iter(), &all).expect("events");
        assert_eq!(last, (2, 1));
        assert!(text.ends_with("\n\n"));
        assert_eq!(text.matches("event: node_joined\n").count(), 3);
        let (text, last) = encode_chunk(events[3..].iter(), &all).expect("events");
        assert_eq!(last, (3, 0));
        assert!(text.starts_with("id: 3.0\nevent: node_joined\ndata: {"));
        assert!(encode_chunk([].iter(), &all).is_none());
    }

    #[test]
    fn the_resume_position_advances_past_filtered_events() {
        let events = [event(1, 0, 10), event(2, 0, 10), event(2, 1, 10)];
        let downs = EventFilter::parse(Some("node_down"), None).expect("a filter");
        let (text, last) = encode_chunk(events.iter(), &downs).expect("events");
        assert_eq!((text.as_str(), last), ("", (2, 1)));
        assert_eq!(resume_marker(last), "id: 2.1\n\n");
        let marker = resume_marker((7, u32::MAX));
        let id = marker.trim().strip_prefix("id: ").expect("an id");
        assert_eq!(events::parse_event_id(id), Some((7, u32::MAX)));
    }
}
