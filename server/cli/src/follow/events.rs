use std::time::Duration;

use http::StatusCode;
use http_body_util::BodyExt;
use krakend_api as api;

use super::{
    LOOK_EVERY, Trouble,
    messages::{Message, Messages},
};
use crate::{
    Output,
    client::{ApiClient, Ask},
    failure,
    refused::Refused,
};

/// A manager says something every ten seconds. One that does not is hung, or cut off from here.
const SILENT_FOR: Duration = Duration::from_secs(25);

/// `events --follow`: the newest `limit` of the list `history`, then what the stream tells, from whichever manager answers.
pub async fn events(
    client: &ApiClient,
    (history, stream): (&str, &str),
    limit: usize,
    output: Output,
) -> anyhow::Result<()> {
    let newest: api::EventList = client.get(history).await?;
    for event in newest.events.iter().take(limit).rev() {
        output.item(event, line)?;
    }
    let mut reader = Reader {
        after: match newest.events.first() {
            Some(event) => format!("{}.{}", event.index, event.position),
            None => newest.oldest_index.to_string(),
        },
        has_begun: false,
        trouble: Trouble::new(output),
        output,
    };
    loop {
        match reader.read(client, stream).await {
            // It stops, or died: the next one goes on.
            Ok(()) => tokio::time::sleep(LOOK_EVERY / 4).await,
            Err(error) => match oldest(&error) {
                Some(oldest) => reader.skip_to(oldest),
                None => reader.trouble.bear(error).await?,
            },
        }
    }
}

struct Reader {
    /// The event that was told last, or a place behind it.
    after: String,
    has_begun: bool,
    trouble: Trouble,
    output: Output,
}

impl Reader {
    /// Until the stream ends, however it does.
    async fn read(&mut self, client: &ApiClient, path: &str) -> anyhow::Result<()> {
        let ask = Ask {
            path: path.into(),
            headers: vec![("last-event-id", self.after.clone())],
            ..Ask::default()
        };
        let mut body = client.open(&ask).await?.into_body();
        self.trouble.is_over();
        self.has_begun = true;
        let mut messages = Messages::default();
        while let Ok(Some(Ok(frame))) = tokio::time::timeout(SILENT_FOR, body.frame()).await {
            let piece = frame.into_data().unwrap_or_default();
            for message in messages.add(&piece) {
                self.take(message)?;
            }
        }
        Ok(())
    }

    fn take(&mut self, message: Message) -> anyhow::Result<()> {
        if message.kind == "gone" {
            return Err(Refused::read(StatusCode::GONE, message.data.as_bytes()).into());
        }
        // Without one it is a live figure, of a manager that knows no way to leave them out.
        let Some(id) = message.id else {
            return Ok(());
        };
        if !message.data.is_empty() {
            let event: api::Event = serde_json::from_str(&message.data)?;
            self.output.item(&event, line)?;
        }
        self.after = id;
        Ok(())
    }

    /// Nothing is lost at the begin: the list had everything that is kept.
    fn skip_to(&mut self, oldest: u64) {
        if self.has_begun {
            let after = &self.after;
            let lost = anyhow::anyhow!(
                "skipped events after {after} up to index {oldest}: they are no longer kept"
            );
            failure::tell(&lost, self.output);
        }
        self.after = oldest.to_string();
    }
}

fn oldest(error: &anyhow::Error) -> Option<u64> {
    error.downcast_ref::<Refused>()?.problem.oldest_index
}

fn line(event: &api::Event) -> String {
    let what = event.message.replace(['\n', '\r'], " ");
    format!("{}  {}  {what}", event.time, event.index)
}
