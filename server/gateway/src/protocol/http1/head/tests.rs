//! Tests the parsing of HTTP/1 message heads.

use super::*;

fn request(head: &str) -> Result<RequestHead, RequestParseError> {
    parse_request(&Bytes::copy_from_slice(head.as_bytes()))
}

#[test]
fn a_head_ends_with_its_empty_line_however_it_comes() {
    for head in ["GET / HTTP/1.1\r\na: 1\r\n\r\n", "GET / HTTP/1.1\na: 1\n\n"] {
        let (buffer, mut scanned) = (format!("{head}next\r\n\r\n"), 0);
        for end in 0..head.len() {
            assert_eq!(end_of_head(&buffer.as_bytes()[..end], &mut scanned), None);
        }
        let end = end_of_head(buffer.as_bytes(), &mut scanned);
        assert_eq!(end, Some(head.len()));
    }
}

#[test]
fn targets_are_taken_as_go_takes_them() {
    for (target, expected) in [
        ("/a?q=\"a\"&f=price>10", "/a?q=%22a%22&f=price%3E10"),
        ("/ü#e", "/%C3%BC%23e"),
        ("//v1/users", "//v1/users"),
        ("*", "*"),
        ("http://h:1/a?b", "http://h:1/a?b"),
    ] {
        let head = request(&format!("GET {target} HTTP/1.1\r\nhost: x\r\n\r\n"));
        assert_eq!(head.expect(target).parts.uri.to_string(), expected);
    }
    let latin1 = Bytes::from_static(b"GET /M\xfcller HTTP/1.1\r\nhost: x\r\n\r\n");
    let head = parse_request(&latin1).expect("a request");
    assert_eq!(head.parts.uri.path(), "/M%FCller");
}

#[test]
fn only_unambiguous_body_framing_is_accepted() {
    use RequestParseError::{Malformed, UnsupportedEncoding};
    for (headers, expected) in [
        ("", Ok((BodyDecoder::EMPTY, true))),
        ("content-length: 5\r\n", Ok((BodyDecoder::Length(5), true))),
        (
            "content-length: 5\r\nContent-Length: 5\r\nconnection: a, Close\r\n",
            Ok((BodyDecoder::Length(5), false)),
        ),
        (
            "transfer-encoding: Chunked\r\n",
            Ok((BodyDecoder::CHUNKED, true)),
        ),
        (
            "content-length: 5\r\ntransfer-encoding: chunked\r\n",
            Ok((BodyDecoder::CHUNKED, false)),
        ),
        ("content-length: 5\r\ncontent-length: 6\r\n", Err(Malformed)),
        ("content-length: +5\r\n", Err(Malformed)),
        ("content-length: 5, 5\r\n", Err(Malformed)),
        ("content-length: 99999999999999999999\r\n", Err(Malformed)),
        ("content-length : 5\r\n", Err(Malformed)),
        ("x: 1\r\n content-length: 5\r\n", Err(Malformed)),
        (
            "transfer-encoding: gzip, chunked\r\n",
            Err(UnsupportedEncoding),
        ),
        (
            "transfer-encoding: chunked\r\ntransfer-encoding: chunked\r\n",
            Err(UnsupportedEncoding),
        ),
    ] {
        let head = request(&format!("POST / HTTP/1.1\r\nhost: x\r\n{headers}\r\n"));
        let actual = head.map(|it| {
            let counts = [header::CONTENT_LENGTH, header::TRANSFER_ENCODING];
            let counts = counts.map(|name| it.parts.headers.get_all(name).iter().count());
            let expected_count = usize::from(matches!(it.body_decoder, BodyDecoder::Length(1..)));
            assert_eq!(counts, [expected_count, 0], "{headers}");
            (it.body_decoder, it.keep_alive)
        });
        assert_eq!(actual, expected, "{headers}");
    }
}

#[test]
fn invalid_requests_are_rejected_with_the_errors_of_go() {
    for (head, expected) in [
        ("GET /\r\n\r\n", RequestParseError::Malformed),
        (
            "GET  / HTTP/1.1\r\nhost: x\r\n\r\n",
            RequestParseError::Malformed,
        ),
        (
            "GET users HTTP/1.1\r\nhost: x\r\n\r\n",
            RequestParseError::Malformed,
        ),
        (
            "GET / HTTP/2.0\r\nhost: x\r\n\r\n",
            RequestParseError::UnsupportedVersion,
        ),
        ("GET / HTTP/1.1\r\n\r\n", RequestParseError::MissingHost),
        (
            "GET / HTTP/1.1\r\nhost: a b\r\n\r\n",
            RequestParseError::BadHost,
        ),
        (
            "GET / HTTP/1.1\r\nhost: a\r\nhost: a\r\n\r\n",
            RequestParseError::Malformed,
        ),
        (
            "GET / HTTP/1.1\r\nhost: a\r\nexpect: tea\r\n\r\n",
            RequestParseError::UnsupportedExpectation,
        ),
    ] {
        assert_eq!(request(head).map(drop), Err(expected), "{head}");
    }
    assert!(!request("GET / HTTP/1.0\r\n\r\n").expect("old").keep_alive);
}

#[test]
fn responses_are_parsed_as_leniently_as_in_go() {
    let parse =
        |head: &'static str, method| parse_response(&Bytes::from_static(head.as_bytes()), &method);
    let head = "HTTP/1.1 200\r\nX-Folded: a\r\n  b\r\nX-Bad : c\r\nContent-Length: 3\r\n\r\n";
    let response = parse(head, Method::GET).expect("read").expect("an answer");
    assert_eq!(response.parts.headers["x-folded"], "a b");
    assert!(!response.parts.headers.contains_key("x-bad"));
    assert_eq!(
        (response.body_decoder, response.keep_alive),
        (BodyDecoder::Length(3), true)
    );
    for (head, method, length, keep_alive) in [
        (
            "HTTP/1.0 200 OK\r\n\r\n",
            Method::GET,
            BodyDecoder::UntilClose,
            false,
        ),
        (
            "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n",
            Method::HEAD,
            BodyDecoder::EMPTY,
            true,
        ),
        (
            "HTTP/1.1 304 Not Modified\r\nContent-Length: 3\r\n\r\n",
            Method::GET,
            BodyDecoder::EMPTY,
            true,
        ),
    ] {
        let response = parse(head, method).expect("read").expect("an answer");
        assert_eq!(
            (response.body_decoder, response.keep_alive),
            (length, keep_alive),
            "{head}"
        );
    }
    let next = parse("HTTP/1.1 100 Continue\r\n\r\n", Method::GET);
    assert!(next.expect("read").is_none());
    let gzip = "HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip\r\n\r\n";
    assert!(parse(gzip, Method::GET).is_err());
}
