//! What a script can reach of one exchange, and how long it may take.

use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, StatusCode};
use mlua::{AppDataRefMut, Lua};
use tokio::runtime::Handle;
use tokio::time::Instant;

use super::calls::Called;
use super::raise;
use super::tree::{Node, Tree, TreeError};
use crate::engine::{Answer, Body, HttpClient, Request, Visit};
use crate::json::Json;

/// One exchange. It lies in the Lua state while a script runs, and is taken out afterwards.
pub struct Run {
    pub tree: Tree,
    pub request: Option<Box<Request>>,
    pub reply: Option<Reply>,
    pub visit: Option<Box<Visit>>,
    pub called: Vec<Called>,
    pub client: HttpClient,
    /// For what a script waits for: it has a thread of its own.
    pub runtime: Handle,
    pub deadline: Instant,
}

impl Run {
    pub fn new(client: &HttpClient, deadline: Instant) -> Self {
        Run {
            tree: Tree::default(),
            request: None,
            reply: None,
            visit: None,
            called: Vec::new(),
            client: client.clone(),
            runtime: Handle::current(),
            deadline,
        }
    }

    pub fn is_over(&self) -> bool {
        Instant::now() >= self.deadline
    }

    /// The exchange that a state works on.
    pub fn of(lua: &Lua) -> mlua::Result<AppDataRefMut<'_, Run>> {
        let run = lua.app_data_mut::<Run>();
        run.ok_or_else(|| raise(lua, "the request has ended"))
    }
}

/// The backends' answer as scripts see it.
pub struct Reply {
    pub is_complete: bool,
    /// Zero where KrakenD has none: what is decoded has no status.
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Option<Body>,
    data: Json,
    /// The data, once a script has asked for it.
    opened: Option<Node>,
    rest: Answer,
}

/// What Go's server takes a body for that has no type; it knows more of them.
fn type_of(body: &[u8]) -> HeaderValue {
    let begin = body.trim_ascii_start();
    let begin = begin.get(..begin.len().min(14)).unwrap_or_default();
    let begin = begin.to_ascii_lowercase();
    HeaderValue::from_static(match std::str::from_utf8(body) {
        Ok(_) if begin.starts_with(b"<html") || begin == b"<!doctype html" => {
            "text/html; charset=utf-8"
        }
        Ok(text) if !text.contains('\0') => "text/plain; charset=utf-8",
        _ => "application/octet-stream",
    })
}

impl Reply {
    /// Gives it another body.
    pub fn set_body(&mut self, body: Vec<u8>) {
        // The old one's length; the server writes the new one's.
        self.headers.remove(CONTENT_LENGTH);
        if !self.headers.contains_key(CONTENT_TYPE) && !body.is_empty() {
            self.headers.insert(CONTENT_TYPE, type_of(&body));
        }
        self.body = Some(Body::full(body));
    }

    pub fn of(mut answer: Answer) -> Self {
        let data = std::mem::replace(&mut answer.data, Json::null());
        Reply {
            is_complete: answer.is_complete,
            status: answer.body.as_ref().map_or(0, |_| answer.status.as_u16()),
            headers: std::mem::take(&mut answer.headers),
            body: answer.body.take(),
            data: match data.is_object() {
                true => data,
                false => Json::empty_object(),
            },
            opened: None,
            rest: answer,
        }
    }

    /// What `skip_next` gives instead of the backends' answer.
    pub fn empty() -> Self {
        let mut answer = Answer::of(Json::empty_object());
        answer.is_complete = false;
        Self::of(answer)
    }

    pub fn data(&mut self, tree: &mut Tree) -> Node {
        let opened = self.opened.take();
        let opened = opened.unwrap_or_else(|| tree.open(self.data.clone()));
        self.opened = Some(opened.clone());
        opened
    }

    pub fn into_answer(self, tree: &Tree) -> Result<Answer, TreeError> {
        let data = match &self.opened {
            Some(node) => tree.to_json(node)?,
            None => self.data,
        };
        Ok(Answer {
            data,
            is_complete: self.is_complete,
            status: StatusCode::from_u16(self.status).unwrap_or(StatusCode::OK),
            headers: self.headers,
            body: self.body,
            ..self.rest
        })
    }
}
