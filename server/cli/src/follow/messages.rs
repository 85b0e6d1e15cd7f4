/// What came of an event stream (Server-Sent Events) and is not whole yet.
#[derive(Default)]
pub struct Messages {
    rest: Vec<u8>,
}

/// One message. Managers write its data in one line.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// Where to resume after it.
    pub id: Option<String>,
    pub kind: String,
    /// Empty in one that only says where to resume.
    pub data: String,
}

impl Messages {
    /// The messages that are whole with this piece, which may end anywhere.
    pub fn add(&mut self, piece: &[u8]) -> Vec<Message> {
        // The end may lie across the border.
        let looked = self.rest.len().saturating_sub(1);
        self.rest.extend_from_slice(piece);
        let ends = self.rest[looked..].windows(2).rposition(|it| it == b"\n\n");
        let Some(end) = ends.map(|at| looked + at + 2) else {
            return Vec::new();
        };
        let rest = self.rest.split_off(end);
        let whole = std::mem::replace(&mut self.rest, rest);
        let text = String::from_utf8_lossy(&whole);
        let messages = text.split("\n\n").filter(|it| !it.is_empty());
        messages.map(Message::read).collect()
    }
}

impl Message {
    fn read(text: &str) -> Self {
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
        let whole = Messages::default().add(STREAM.as_bytes());
        assert_eq!(whole.len(), 3);
        assert_eq!(whole[0].id.as_deref(), Some("7.0"));
        assert_eq!(whole[0].data, "{\"message\":\"ä: b\"}");
        let place = Message {
            id: Some("9".into()),
            ..Message::default()
        };
        assert_eq!((&whole[1], whole[2].kind.as_str()), (&place, "gone"));
        for length in 1..STREAM.len() {
            let mut messages = Messages::default();
            let pieces = STREAM.as_bytes().chunks(length);
            let found: Vec<_> = pieces.flat_map(|piece| messages.add(piece)).collect();
            assert_eq!(found, whole, "in pieces of {length}");
        }
    }
}
