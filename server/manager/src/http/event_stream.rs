//! The event stream as one reader gets it: events, and in between live figures or the place where it resumes.

use std::{convert::Infallible, fmt::Write, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::Stream;
use krakend_domain::{ClusterEvent, FleetName, WatchTopic};
use krakend_raft::StateView;
use serde::Serialize;
use tokio::sync::OwnedSemaphorePermit;

use super::{
    Api,
    access::Caller,
    event_filter::EventFilter,
    events::{gone, is_gone},
    group, nodes, present, read,
    shared::count,
    statistics, ticket,
};
use crate::{clock, measure};

const LIVE_EVERY: Duration = Duration::from_secs(2);
/// Without live figures: so that a connection that is gone is noticed at both ends.
const PLACE_EVERY: Duration = Duration::from_secs(10);
/// So many nodes are told with all live figures. More are told with every fifth, for which each has a new sample; that one
/// of them is gone is told by an event all the same.
const NODES_ALWAYS: usize = 100;
/// Events that go out in one write, beyond the entry that reaches it.
const CHUNK_BYTES: usize = 64 * 1024;

/// Who reads the stream, and what of it.
pub struct Reader {
    pub caller: Caller,
    pub filter: EventFilter,
    /// The fleet whose live figures are told, if any are.
    pub live: Option<FleetName>,
}

/// All events of an entry go out in one write; between them, live figures. Nothing is made before the reader has
/// taken what was made before, so a slow one costs one chunk, and one that takes nothing is hung up on.
pub fn stream(
    api: Arc<Api>,
    reader: Reader,
    mut after: (u64, u32),
    place: OwnedSemaphorePermit,
) -> impl Stream<Item = Result<Bytes, Infallible>> {
    async_stream::stream! {
        let _place = place;
        let mut changes = api.watch.receiver(WatchTopic::Events);
        let mut ticks = tokio::time::interval(match reader.live {
            Some(_) => LIVE_EVERY,
            None => PLACE_EVERY,
        });
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut turn = 0_u32;
        loop {
            changes.borrow_and_update();
            match next(&api, &reader, after) {
                Next::Events(chunk, last) => {
                    after = last;
                    if !chunk.is_empty() {
                        yield Ok(chunk);
                    }
                    continue;
                }
                Next::Last(chunk) => {
                    yield Ok(chunk);
                    return;
                }
                Next::End => return,
                Next::Wait => {}
            }
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                _ = ticks.tick() => {
                    match between(&api, &reader, after, turn).await {
                        Some(messages) => yield Ok(messages),
                        None => return,
                    }
                    turn = turn.wrapping_add(1);
                }
                () = api.stop.cancelled() => return,
            }
        }
    }
}

enum Next {
    Events(Bytes, (u64, u32)),
    /// Said before the stream ends.
    Last(Bytes),
    End,
    Wait,
}

/// What a reader gets next. Holds no state on return, so that a slow one keeps none alive.
fn next(api: &Api, reader: &Reader, after: (u64, u32)) -> Next {
    // Elsewhere the reader goes on where it was.
    let Ok(StateView { state, .. }) = read::here(api) else {
        return Next::End;
    };
    if !reader.caller.is_valid(api, &state) {
        return Next::End;
    }
    if is_gone(&state, after) {
        count(&api.shared.counters.streams_gone);
        let problem = gone(&state, after.0).0;
        return Next::Last(message("gone", None, &problem).into());
    }
    match chunk(state.events_after(after), &reader.filter) {
        Some((text, last)) => Next::Events(text.into(), last),
        None => Next::Wait,
    }
}

/// Whole entries until the chunk is full, and where it ends. It is empty where the reader wants none of them.
fn chunk<'a>(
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
        let shown = present::event(event);
        if filter.takes(&shown) {
            let kind = serde_json::to_value(shown.kind).unwrap_or_default();
            text.push_str(&message(kind.as_str().unwrap_or("other"), Some(id), &shown));
        }
    }
    last.map(|last| (text, last))
}

/// One message of an event stream. JSON has no line breaks, so the data is one line.
fn message<T: Serialize>(kind: &str, id: Option<(u64, u32)>, data: &T) -> String {
    let mut text = String::new();
    if let Some((index, position)) = id {
        // Writing into a string cannot fail.
        let _ = writeln!(text, "id: {index}.{position}");
    }
    let data = serde_json::to_string(data).unwrap_or_default();
    let _ = write!(text, "event: {kind}\ndata: {data}\n\n");
    text
}

/// What is told while nothing happens that the reader wants.
async fn between(api: &Api, reader: &Reader, after: (u64, u32), turn: u32) -> Option<Bytes> {
    let mut text = match reader.live.is_some() && reader.filter.takes_all() {
        true => String::new(),
        false => place(after),
    };
    if let Some(fleet) = &reader.live {
        text.push_str(&live_messages(api, fleet, turn).await?);
        let now_ms = api.group.inspect(clock::decide_ms);
        if let Some(ticket) = ticket::issue(&api.trust.ring(), &reader.caller, now_ms) {
            // Writing into a string cannot fail.
            let _ = write!(text, "event: ticket\ndata: {ticket}\n\n");
        }
    }
    Some(text.into())
}

/// A message without data, which moves on where its reader resumes: behind events that it does not want, and that are
/// forgotten some day.
fn place((index, position): (u64, u32)) -> String {
    match position {
        u32::MAX => format!("id: {index}\n\n"),
        position => format!("id: {index}.{position}\n\n"),
    }
}

/// `None` where this manager's state is not to be believed.
async fn live_messages(api: &Api, fleet: &FleetName, turn: u32) -> Option<String> {
    let (observed, told) = tokio::join!(group::observed(api), measure::told(&api.measure));
    let view = read::here(api).ok()?;
    let (requests, errors, sketch) = statistics::live(&view.state, fleet, clock::now_ms());
    let few = view.state.nodes_of(fleet).nth(NODES_ALWAYS).is_none();
    let list = few || turn.is_multiple_of(5);
    let figures = serde_json::json!({
        "nodes": list.then(|| nodes::first_page(api, &view.state, fleet)),
        "managers": group::manager_list(&view, &observed, &told),
        "statistics": {
            "now_requests_per_s": requests,
            "now_errors_per_s": errors,
            "now_latency": present::latency(&sketch),
        },
    });
    let mut text = message(
        "heartbeat",
        None,
        &group::group_status(api, &view, &observed),
    );
    text.push_str(&message("live", None, &figures));
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::events;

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
        let (text, last) = chunk(events.iter(), &all).expect("events");
        assert_eq!(last, (2, 1));
        assert!(text.ends_with("\n\n"));
        assert_eq!(text.matches("event: node_joined\n").count(), 3);
        let (text, last) = chunk(events[3..].iter(), &all).expect("events");
        assert_eq!(last, (3, 0));
        assert!(text.starts_with("id: 3.0\nevent: node_joined\ndata: {"));
        assert!(chunk([].iter(), &all).is_none());
    }

    #[test]
    fn a_reader_moves_on_behind_events_that_it_does_not_want() {
        let events = [event(1, 0, 10), event(2, 0, 10), event(2, 1, 10)];
        let downs = EventFilter::of(Some("node_down"), None).expect("a filter");
        let (text, last) = chunk(events.iter(), &downs).expect("events");
        assert_eq!((text.as_str(), last), ("", (2, 1)));
        assert_eq!(place(last), "id: 2.1\n\n");
        let told = place((7, u32::MAX));
        let id = told.trim().strip_prefix("id: ").expect("an id");
        assert_eq!(events::position(id), Some((7, u32::MAX)));
    }
}
