//! Incremental parsing of Server-Sent Events.

/// Parses a stream of Server-Sent Events, buffering an incomplete message between chunks.
#[derive(Default)]
pub struct SseParser {
    buffer: Vec<u8>,
}

/// A message of the event stream. Managers write its data on a single line.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SseMessage {
    /// The position from which to resume the stream after this message.
    pub id: Option<String>,
    pub kind: String,
    /// The payload. It is empty if the message only advances the resume position.
    pub data: String,
}

impl SseParser {
    /// Appends a chunk, which may end anywhere, and returns the messages that it completes.
    pub fn feed(&mut self, chunk: &[u8]) -> Vec<SseMessage> {
        // Rescan the last byte, because the message terminator may span two chunks.
        let scanned = self.buffer.len().saturating_sub(1);
        self.buffer.extend_from_slice(chunk);
        let ends = self.buffer[scanned..]
            .windows(2)
            .rposition(|it| it == b"\n\n");
        let Some(end) = ends.map(|offset| scanned + offset + 2) else {
            return Vec::new();
        };
        let remainder = self.buffer.split_off(end);
        let complete = std::mem::replace(&mut self.buffer, remainder);
        let text = String::from_utf8_lossy(&complete);
        let messages = text.split("\n\n").filter(|it| !it.is_empty());
        messages.map(SseMessage::parse).collect()
    }
}

impl SseMessage {
    fn parse(text: &str) -> Self {
        let mut message = Self::default();
        for line in text.lines() {
            match line.split_once(": ") {
                Some(("id", id)) => message.id = Some(id.into()),
                Some(("event", kind)) => message.kind = kind.into(),
                Some(("data", data)) => message.data.push_str(data),
                _ => {}
            }
        }
        message
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STREAM: &str = "id: 7.0\nevent: node_joined\ndata: {\"message\":\"ä: b\"}\n\nid: 9\n\nevent: gone\ndata: {}\n\n";

    #[test]
    fn messages_are_the_same_wherever_the_pieces_end() {
        let expected = SseParser::default().feed(STREAM.as_bytes());
        assert_eq!(expected.len(), 3);
        assert_eq!(expected[0].id.as_deref(), Some("7.0"));
        assert_eq!(expected[0].data, "{\"message\":\"ä: b\"}");
        let checkpoint = SseMessage {
            id: Some("9".into()),
            ..SseMessage::default()
        };
        assert_eq!(
            (&expected[1], expected[2].kind.as_str()),
            (&checkpoint, "gone")
        );
        for length in 1..STREAM.len() {
            let mut parser = SseParser::default();
            let chunks = STREAM.as_bytes().chunks(length);
            let found: Vec<_> = chunks.flat_map(|chunk| parser.feed(chunk)).collect();
            assert_eq!(found, expected, "in pieces of {length}");
        }
    }
}
