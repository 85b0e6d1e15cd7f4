//! `events --follow`: reads a manager's event stream, and resumes it after a disconnect.

use std::time::Duration;

use http::StatusCode;
use http_body_util::BodyExt;
use krakend_api as api;

use super::{
    collect_newest,
    filter::EventFilter,
    sse::{SseMessage, SseParser},
};
use crate::{
    client::{ApiClient, ApiRequest},
    error_report,
    follow::{POLL_INTERVAL, PollRetrier},
    output::OutputFormat,
    response_error::ApiResponseError,
};

/// A manager writes to the stream every ten seconds. After this much silence it is hung or unreachable.
const IDLE_TIMEOUT: Duration = Duration::from_secs(25);

/// Runs `events --follow`: prints the newest `limit` events from `history_path`, then streams new ones from whichever manager
/// responds.
pub async fn run(
    client: &ApiClient,
    history_path: &str,
    stream_path: &str,
    limit: usize,
    filter: EventFilter,
    output: OutputFormat,
) -> anyhow::Result<()> {
    let first_page: api::EventList = client.get(history_path).await?;
    let last_event_id = match first_page.events.first() {
        Some(event) => format!("{}.{}", event.index, event.position),
        None => first_page.oldest_index.to_string(),
    };
    let newest = collect_newest(client, history_path, first_page, limit, &filter).await?;
    for event in newest.events.iter().rev() {
        output.print_item(event, format_event)?;
    }
    let mut reader = EventStreamReader {
        last_event_id,
        filter,
        has_connected: false,
        retrier: PollRetrier::new(output),
        output,
    };
    loop {
        match reader.read(client, stream_path).await {
            // The manager shut down or crashed. Resume the stream on the next one.
            Ok(()) => tokio::time::sleep(POLL_INTERVAL / 4).await,
            Err(error) => match oldest_retained_index(&error) {
                Some(oldest) => reader.skip_to(oldest),
                None => reader.retrier.back_off(error).await?,
            },
        }
    }
}

struct EventStreamReader {
    /// The position to resume from: the id of the last printed event, or a later position.
    last_event_id: String,
    has_connected: bool,
    retrier: PollRetrier,
    filter: EventFilter,
    output: OutputFormat,
}

impl EventStreamReader {
    /// Prints events until the stream ends, fails or times out.
    async fn read(&mut self, client: &ApiClient, path: &str) -> anyhow::Result<()> {
        let request = ApiRequest {
            path: path.into(),
            headers: vec![("last-event-id", self.last_event_id.clone())],
            ..ApiRequest::default()
        };
        let mut body = client.open_stream(&request).await?.into_body();
        self.retrier.reset();
        self.has_connected = true;
        let mut parser = SseParser::default();
        while let Ok(Some(Ok(frame))) = tokio::time::timeout(IDLE_TIMEOUT, body.frame()).await {
            let chunk = frame.into_data().unwrap_or_default();
            for message in parser.feed(&chunk) {
                self.handle_message(message)?;
            }
        }
        Ok(())
    }

    fn handle_message(&mut self, message: SseMessage) -> anyhow::Result<()> {
        if message.kind == "gone" {
            return Err(
                ApiResponseError::from_response(StatusCode::GONE, message.data.as_bytes()).into(),
            );
        }
        // A message without an id carries live metrics, from a manager that does not support omitting them.
        let Some(id) = message.id else {
            return Ok(());
        };
        if !message.data.is_empty() {
            let event: api::Event = serde_json::from_str(&message.data)?;
            if self.filter.matches(&event) {
                self.output.print_item(&event, format_event)?;
            }
        }
        self.last_event_id = id;
        Ok(())
    }

    /// Skips to the oldest retained event and warns about the gap. Before the first connection there is no gap, because the
    /// history request covered all retained events.
    fn skip_to(&mut self, oldest: u64) {
        if self.has_connected {
            let last_event_id = &self.last_event_id;
            let warning = anyhow::anyhow!(
                "skipped events after {last_event_id} up to index {oldest}: they are no longer kept"
            );
            error_report::print_error(&warning, self.output);
        }
        self.last_event_id = oldest.to_string();
    }
}

fn oldest_retained_index(error: &anyhow::Error) -> Option<u64> {
    error
        .downcast_ref::<ApiResponseError>()?
        .problem
        .oldest_index
}

fn format_event(event: &api::Event) -> String {
    let message = event.message.replace(['\n', '\r'], " ");
    let fleet = event.fleet.as_deref().unwrap_or("-");
    format!("{}  {}  {fleet}  {message}", event.time, event.index)
}
