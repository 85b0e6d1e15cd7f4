//! A client's connection over HTTP/1: one request after the other.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use http::Request;
use hyper::body::Body;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::watch;
use tokio::time::{Instant, Sleep};

use super::Handler;
use super::activity::Activity;
use super::client_stream::ClientStream;
use super::connection::{Client, is_endless};
use super::half_close::HalfCloseProbe;
use super::incoming::BodyDeadlines;
use super::receiving::Receiving;
use super::settings::Port;
use super::upgrade::{OnUpgrade, UpgradeTask};
use crate::http1::{self, Flaw, Out, RequestHead, Sending, Sizing};
use crate::memory_budget::Reservation;

/// A head that takes longer is given up where the configuration names no limit. One that has not begun may take for ever.
const HEAD_WITHIN: Duration = Duration::from_secs(75);
const SEES_ANSWER_WITHIN: Duration = Duration::from_millis(500);

/// How long a client may take; `None` for ever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Limits {
    /// For a request's head. Where there is a limit, the first one begins with the connection, as in Go.
    pub(super) head: Option<Duration>,
    /// For a request with its body.
    pub(super) request: Option<Duration>,
    /// From a request's head to the end of its answer.
    pub(super) answer: Option<Duration>,
}

pub(super) struct Session<S> {
    pub(super) stream: S,
    /// Not taken yet.
    pub(super) read: BytesMut,
    /// Where the search for the end of a head goes on.
    seen: usize,
    pub(super) out: Out,
    limits: Limits,
    max_head_bytes: usize,
    port_changes: watch::Receiver<Arc<Port>>,
    /// The port has other settings than when the connection was accepted.
    is_outdated: bool,
    activity: Arc<Activity>,
    /// When the request that is being read did; at first the connection.
    began: Option<Instant>,
    /// For the limit that comes next.
    timer: Option<Pin<Box<Sleep>>>,
    /// The client still sends a request that has its answer.
    is_cut: bool,
    /// The response under way ends with the connection, so only a reset can show an HTTP/1.0 client that it is incomplete.
    resets_on_close: bool,
    /// The client sends nothing more, but may still read.
    pub(super) is_read_closed: bool,
    /// For the head of the current request, if it is large.
    head_memory: Reservation,
    /// Takes the connection over once [`Session::run`] has returned.
    pub(super) upgrade: Option<UpgradeTask>,
}

struct SendDeadlines {
    /// The end of `write_timeout`.
    write_deadline: Option<Instant>,
    send_timeout: Duration,
    /// The bytes written when the client last stopped reading, and when it must have read on.
    stalled: Option<(usize, Instant)>,
}

impl SendDeadlines {
    fn stall_deadline(&mut self, total_written: usize) -> Instant {
        self.stalled.take_if(|it| it.0 != total_written);
        let begin = || (total_written, Instant::now() + self.send_timeout);
        self.stalled.get_or_insert_with(begin).1
    }
}

impl<S> Session<S> {
    /// Whether a moment has come. If not, the task is woken then.
    pub(super) fn is_late(&mut self, until: Option<Instant>, cx: &mut Context<'_>) -> bool {
        let Some(until) = until else {
            self.timer = None;
            return false;
        };
        let timer = &mut self.timer;
        let timer = timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(until)));
        if timer.deadline() != until {
            timer.as_mut().reset(until);
        }
        timer.as_mut().poll(cx).is_ready()
    }
}

impl<S: ClientStream> Session<S> {
    pub(super) fn new<H>(stream: S, client: &Client<H>) -> Self {
        let port = &client.let_in;
        Self {
            stream,
            read: BytesMut::new(),
            seen: 0,
            out: Out::default(),
            limits: port.limits,
            max_head_bytes: port.max_head_bytes,
            port_changes: client.port.clone(),
            is_outdated: false,
            activity: client.activity.clone(),
            began: port.limits.head.map(|_| Instant::now()),
            timer: None,
            is_cut: false,
            resets_on_close: false,
            is_read_closed: false,
            head_memory: Reservation::default(),
            upgrade: None,
        }
    }

    /// Answers requests until the connection ends, or is over.
    pub(super) async fn run<H: Handler>(&mut self, client: &Client<H>) -> io::Result<()> {
        loop {
            let head = poll_fn(|cx| self.poll_head(client, cx)).await?;
            let head = match head {
                None => return Ok(()),
                Some(Ok(head)) => head,
                Some(Err(flaw)) => {
                    client.record_rejected_head(flaw, &self.read);
                    let refusing = tokio::time::timeout(client.send_timeout, self.refuse(flaw));
                    return refusing.await?;
                }
            };
            let _busy = self.activity.begin();
            if !self.answer(client, head).await? {
                return Ok(());
            }
            self.head_memory = Reservation::default();
            http1::release_if_large(&mut self.read);
        }
    }

    /// The next request's head. `None` when none will come.
    fn poll_head<H: Handler>(
        &mut self,
        client: &Client<H>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<Option<Result<RequestHead, Flaw>>>> {
        self.update_limits(&client.let_in);
        loop {
            // Line breaks between requests mean nothing.
            while let Some(b'\r' | b'\n') = self.read.first() {
                self.read.advance(1);
                self.seen = 0;
            }
            // Such as the beginning of TLS, which has no line to wait for.
            if self
                .read
                .first()
                .is_some_and(|byte| !byte.is_ascii_graphic())
            {
                return Poll::Ready(Ok(Some(Err(Flaw::Malformed))));
            }
            let end = http1::end_of_head(&self.read, &mut self.seen);
            if end.unwrap_or(self.read.len()) > self.max_head_bytes {
                return Poll::Ready(Ok(Some(Err(Flaw::TooLarge))));
            }
            if let Some(end) = end {
                let head = self.read.split_to(end).freeze();
                self.seen = 0;
                return Poll::Ready(Ok(Some(http1::read_request(&head))));
            }
            if self.head_memory.grow_to(self.read.len()).is_err() {
                return Poll::Ready(Ok(Some(Err(Flaw::Overloaded))));
            }
            if self.read.is_empty() && client.is_over() {
                return Poll::Ready(Ok(None));
            }
            match http1::fill(&mut self.stream, &mut self.read, http1::HEAD_ROOM, cx) {
                Poll::Ready(Ok(0)) if self.read.is_empty() => return Poll::Ready(Ok(None)),
                Poll::Ready(Ok(0)) => return Poll::Ready(Err(ErrorKind::UnexpectedEof.into())),
                Poll::Ready(Ok(_)) => {}
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => return self.poll_late_head(cx),
            }
        }
    }

    /// Gives the next request the limits of the configuration that serves it.
    fn update_limits(&mut self, accepted_under: &Port) {
        if self.port_changes.has_changed().unwrap_or(false) {
            let port = self.port_changes.borrow_and_update();
            (self.limits, self.max_head_bytes) = (port.limits, port.max_head_bytes);
            self.is_outdated = !port.has_settings_of(accepted_under);
        }
    }

    /// Waits for a head as long as there is time.
    fn poll_late_head<T>(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        if !self.read.is_empty() {
            self.activity.touch();
            self.began.get_or_insert_with(Instant::now);
        }
        let limit = self.limits.head.unwrap_or(HEAD_WITHIN);
        let until = self.began.map(|began| began + limit);
        match self.is_late(until, cx) {
            true => Poll::Ready(Err(late("the client took too long to send a request"))),
            false => Poll::Pending,
        }
    }

    /// True when another request may follow.
    async fn answer<H: Handler>(
        &mut self,
        client: &Client<H>,
        head: RequestHead,
    ) -> io::Result<bool> {
        let answer_until = self.limits.answer.map(|limit| Instant::now() + limit);
        let began = self.began.take();
        let request_until = self.limits.request;
        let request_until = request_until.map(|limit| began.unwrap_or_else(Instant::now) + limit);
        let body_deadlines = BodyDeadlines::new(request_until, client.send_timeout);
        let (mut receiving, body) = Receiving::new(&head, body_deadlines);
        let (method, version) = (head.parts.method.clone(), head.parts.version);
        let mut answering = pin!(client.answer(Request::from_parts(head.parts, body)));
        let mut probe = HalfCloseProbe::default();
        let answer = poll_fn(|cx| {
            loop {
                if let Poll::Ready(answer) = answering.as_mut().poll(cx) {
                    return Poll::Ready(io::Result::Ok(answer));
                }
                // The answer may wait for it.
                match receiving.poll(self, cx) {
                    Poll::Pending if self.is_read_closed => ready!(probe.poll(self, cx))?,
                    received => ready!(received)?,
                }
            }
        });
        let answer = answer.await??;
        let is_read = receiving.has_little_left(&mut self.read);
        self.is_cut = !is_read;
        let mut is_kept = head.is_kept && is_read && !self.is_outdated && !client.is_ending();
        let (mut parts, body) = answer.into_parts();
        let (size, out) = (body.size_hint().exact(), self.out.small());
        let upgrade = parts.extensions.remove::<OnUpgrade>();
        is_kept &= upgrade.is_none();
        let is_endless = is_endless(&method, &parts.headers, size);
        let start = out.len();
        let sizing = http1::write_answer(&mut parts, size, (&method, version), &mut is_kept, out);
        if probe.sent > 0 {
            out.drain(start..start + probe.sent);
        }
        if answer_until.is_some_and(|until| Instant::now() >= until) {
            return Err(late(LATE_ANSWER));
        }
        self.set_reset_on_close(sizing == Some(Sizing::ToEnd))?;
        let mut sending = Sending::new(body, sizing);
        let mut deadlines = SendDeadlines {
            write_deadline: answer_until,
            send_timeout: client.send_timeout,
            stalled: None,
        };
        let sent = poll_fn(|cx| {
            if is_endless && client.is_over() {
                sending.end_early();
            }
            self.poll_send::<H>(&mut sending, &mut receiving, &mut deadlines, cx)
        });
        sent.await?;
        self.set_reset_on_close(false)?;
        self.upgrade = upgrade.and_then(OnUpgrade::into_task);
        if is_kept {
            poll_fn(|cx| receiving.poll_skip(self, cx)).await?;
        }
        Ok(is_kept)
    }

    fn set_reset_on_close(&mut self, resets: bool) -> io::Result<()> {
        if std::mem::replace(&mut self.resets_on_close, resets) != resets {
            self.stream.set_reset_on_close(resets)?;
        }
        Ok(())
    }

    /// Sends a response, and meanwhile receives the rest of its request.
    fn poll_send<H: Handler>(
        &mut self,
        sending: &mut Sending<H::Body>,
        receiving: &mut Receiving,
        deadlines: &mut SendDeadlines,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while sending
            .poll(&mut self.out, &mut self.stream, cx)?
            .is_pending()
        {
            let was_open = !self.is_read_closed;
            if receiving.poll(self, cx)?.is_ready() {
                // A half-close follows its request at once. This client has left a stream, and may get no write for long.
                if was_open && self.is_read_closed && !sending.is_blocked() {
                    return Poll::Ready(Err(ErrorKind::UnexpectedEof.into()));
                }
                continue;
            }
            let mut next = [deadlines.write_deadline, None, None];
            if sending.is_blocked() {
                next[1] = Some(deadlines.stall_deadline(self.out.total_written()));
                next[2] = sending.body().and_then(H::deadline);
            }
            if self.is_late(next.into_iter().flatten().min(), cx) {
                return Poll::Ready(Err(late("a response was not sent in time")));
            }
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }

    /// Says what is wrong, as Go's server does, and ends.
    async fn refuse(&mut self, flaw: Flaw) -> io::Result<()> {
        let text = match flaw {
            Flaw::Encoding => "Unsupported transfer encoding".to_owned(),
            flaw => flaw.to_string(),
        };
        let answer = match flaw {
            Flaw::Expectation => {
                format!("HTTP/1.1 {flaw}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
            }
            _ => format!(
                "HTTP/1.1 {flaw}\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n{text}"
            ),
        };
        self.is_cut = true;
        self.stream.write_all(answer.as_bytes()).await
    }

    /// Ends a connection. A client that still sends would lose the last answer with it, so it gets a moment to see it, as from Go's
    /// server.
    pub(super) async fn close(mut self) {
        if self.resets_on_close {
            return;
        }
        let ending = async {
            // Over TLS that is a message, which a client that reads nothing does not take.
            if self.stream.shutdown().await.is_ok() && self.is_cut {
                let mut nobody = tokio::io::sink();
                let _ = tokio::io::copy(&mut self.stream, &mut nobody).await;
            }
        };
        let _ = tokio::time::timeout(SEES_ANSWER_WITHIN, ending).await;
    }
}

const LATE_ANSWER: &str = "an answer took longer than write_timeout";

fn late(what: &str) -> io::Error {
    io::Error::new(ErrorKind::TimedOut, what)
}
