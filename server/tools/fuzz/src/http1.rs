//! Fuzzes the HTTP/1 parsers. A message's framing must not depend on how its bytes are split across reads, and a request must end
//! at the same byte as in hyper.

use std::cell::RefCell;
use std::convert::Infallible;

use bytes::{Bytes, BytesMut};
use http::{Method, Request, Response, Version};
use http_body_util::{BodyExt as _, Empty};
use hyper::body::Incoming;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use krakend_gateway::parsers::{BodyDecoder, end_of_head, parse_request, parse_response};

use crate::FuzzTarget;

pub const REQUEST: FuzzTarget = FuzzTarget {
    name: "request",
    check: check_request,
    seeds: &[
        b"GET /a?b=%20 HTTP/1.1\r\nHost: x\r\nConnection: keep-alive, TE\r\nCookie: a=\xfc\r\n\r\nGET /",
        b"POST http://h:1/ HTTP/1.1\nHost: x\nExpect: 100-continue\nContent-Length: 3\nContent-Length: 3\n\nabcd",
        b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n",
        b"POST * HTTP/1.0\r\nConnection: keep-alive\r\nContent-Length: 2\r\n\r\nabc",
    ],
};

pub const RESPONSE: FuzzTarget = FuzzTarget {
    name: "response",
    check: check_response,
    seeds: &[
        b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\nX-Folded: a\r\n b\r\nBad : c\r\n\r\nabc",
        b"HTTP/1.1 201\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n1\r\na\r\n0\r\n\r\n",
        b"HTTP/1.0 304 Not Modified\nContent-Length: 9\n\n",
    ],
};

pub const CHUNKED: FuzzTarget = FuzzTarget {
    name: "chunked",
    check: |body| {
        check_request(
            &[
                b"POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n",
                body,
            ]
            .concat(),
        )
    },
    seeds: &[
        b"4\r\nWiki\r\n06;x=\"1\"\r\npedia \r\nA \r\n0123456789\r\n0\r\nT: 1\r\n\r\nGET",
        b"0\r\n\r\n",
    ],
};

const NEXT_REQUEST: &[u8] = b"GET /next HTTP/1.1\r\nHost: x\r\n\r\n";
const MAX_HEADERS: usize = 1_024;

/// A complete HTTP/1 message that was parsed from the start of the input.
#[derive(Debug, PartialEq)]
struct FramedMessage {
    head: Bytes,
    body: Vec<u8>,
    end: usize,
}

/// Parses one message, feeding the parser `piece_bytes` at a time. Returns `None` if the message is invalid or incomplete.
fn frame(
    input: &[u8],
    piece_bytes: usize,
    length_of: fn(&Bytes) -> Option<BodyDecoder>,
) -> Option<FramedMessage> {
    let (mut buffer, mut searched, mut received) = (BytesMut::new(), 0, 0);
    let (mut head, mut body) = (None, Vec::new());
    for piece in input.chunks(piece_bytes) {
        buffer.extend_from_slice(piece);
        received += piece.len();
        if head.is_none()
            && let Some(end) = end_of_head(&buffer, &mut searched)
        {
            let bytes = buffer.split_to(end).freeze();
            head = Some((length_of(&bytes)?, bytes));
        }
        let Some((length, head)) = &mut head else {
            continue;
        };
        while let Some(data) = length.decode(&mut buffer).ok()? {
            body.extend_from_slice(&data);
        }
        if length.is_done() {
            return Some(FramedMessage {
                head: head.clone(),
                body,
                end: received - buffer.len(),
            });
        }
    }
    None
}

fn frame_in_any_pieces(
    input: &[u8],
    length_of: fn(&Bytes) -> Option<BodyDecoder>,
) -> Option<FramedMessage> {
    let whole = frame(input, input.len().max(1), length_of);
    assert_eq!(whole, frame(input, 1 + input.len() % 3, length_of));
    whole
}

fn check_request(input: &[u8]) {
    let Some(ours) = frame_in_any_pieces(input, |head| {
        parse_request(head).ok().map(|it| it.body_decoder)
    }) else {
        return;
    };
    let head = parse_request(&ours.head).expect("it was read before");
    // Replace the request line: Go's server accepts more request targets than hyper, and the target does not affect framing.
    let rest = ours
        .head
        .iter()
        .position(|it| *it == b'\n')
        .expect("a request line")
        + 1;
    let line = format!("POST / {:?}\r\n", head.parts.version);
    let requests =
        requests_in_hyper(&[line.as_bytes(), &input[rest..ours.end], NEXT_REQUEST].concat());
    // Go ignores `Transfer-Encoding` in HTTP/1.0, where hyper rejects the request.
    let has_transfer_encoding = || {
        ours.head
            .to_ascii_lowercase()
            .windows(17)
            .any(|it| it == b"transfer-encoding")
    };
    if requests.is_empty() && head.parts.version == Version::HTTP_10 && has_transfer_encoding() {
        assert!(
            !head.keep_alive,
            "the body that its sender meant would be read as a request"
        );
        return;
    }
    assert_eq!(requests.first(), Some(&("/".to_owned(), ours.body.into())));
    assert!(
        requests[1..].iter().all(|it| it.0 == "/next"),
        "{requests:?}"
    );
}

/// Parses the input with hyper's server, and returns the path and body of each complete request.
fn requests_in_hyper(input: &[u8]) -> Vec<(String, Bytes)> {
    let requests = RefCell::new(Vec::new());
    let service = service_fn(|request: Request<Incoming>| async {
        let path = request.uri().path().to_owned();
        if let Ok(body) = request.into_body().collect().await {
            requests.borrow_mut().push((path, body.to_bytes()));
        }
        Ok::<_, Infallible>(Response::new(Empty::<Bytes>::new()))
    });
    let stream = TokioIo::new(tokio::io::join(input, Vec::new()));
    let connection = Builder::new()
        .half_close(true)
        .max_headers(MAX_HEADERS)
        .serve_connection(stream, service);
    let _ = futures::executor::block_on(connection);
    requests.take()
}

fn check_response(input: &[u8]) {
    frame_in_any_pieces(input, |head| {
        let response = parse_response(head, &Method::GET).ok()??;
        let mut values = response.parts.headers.values();
        assert!(values.all(|it| !it.as_bytes().iter().any(|byte| b"\r\n\0".contains(byte))));
        Some(response.body_decoder)
    });
}
