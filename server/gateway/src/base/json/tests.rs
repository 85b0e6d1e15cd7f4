//! Tests of JSON normalisation and lazy expansion against the behaviour of Go and serde_json.

use bytes::Bytes;

use super::{JsonError, LazyJson};

fn normalized(text: impl AsRef<[u8]>) -> String {
    let json = LazyJson::parse(&Bytes::copy_from_slice(text.as_ref()))
        .unwrap_or_else(|error| panic!("{error}"));
    String::from_utf8(json.to_bytes().to_vec()).unwrap()
}

#[test]
fn what_comes_out_is_what_go_would_write() {
    for (text, expected) in [
        (
            r#" { "b" : 1 , "a" : [ 1 , { } , [ ] ] } "#,
            r#"{"a":[1,{},[]],"b":1}"#,
        ),
        (
            r#"{"a":1,"b":{"d":1,"c":2},"a":3}"#,
            r#"{"a":3,"b":{"c":2,"d":1}}"#,
        ),
        ("12345678901234567890123", "12345678901234567890123"),
        (
            r#"{"n":10.50,"e":1E+2,"z":-0}"#,
            r#"{"e":1E+2,"n":10.50,"z":-0}"#,
        ),
        (
            r#""<a&b>\/\u00e9\u0001\t""#,
            "\"\\u003ca\\u0026b\\u003e/é\\u0001\\t\"",
        ),
        (
            r#""\ud83d\ude00 \ud83d \ude00\ud83dx""#,
            "\"😀 \u{fffd} \u{fffd}\u{fffd}x\"",
        ),
        ("\"\u{2028}é\"", "\"\\u2028é\""),
        (r#"{"a b":1,"a":2,"a\"":3}"#, r#"{"a":2,"a b":1,"a\"":3}"#),
        ("true false", "true"),
    ] {
        assert_eq!(normalized(text), expected, "{text}");
        assert_eq!(normalized(expected), expected, "a second time");
    }
    assert_eq!(
        normalized(b"\"M\xfcller\xe2\x80\""),
        "\"M\u{fffd}ller\u{fffd}\u{fffd}\""
    );
}

#[test]
fn what_is_no_json_is_refused_where_it_goes_wrong() {
    for (text, expected) in [
        ("", JsonError::End),
        ("{\"a\":", JsonError::End),
        ("\"a", JsonError::End),
        ("\"\\u12", JsonError::End),
        ("{a:1}", JsonError::Unexpected(1)),
        ("[1,]", JsonError::Unexpected(3)),
        ("[1}", JsonError::Unexpected(2)),
        ("\"a\nb\"", JsonError::Unexpected(2)),
        ("\"\\x41 and more\"", JsonError::Unexpected(1)),
        ("-", JsonError::Unexpected(1)),
        ("1.e", JsonError::Unexpected(2)),
        ("nul", JsonError::Unexpected(0)),
    ] {
        assert_eq!(
            LazyJson::parse(&Bytes::copy_from_slice(text.as_bytes())).unwrap_err(),
            expected,
            "{text}"
        );
    }
}

#[test]
fn it_goes_as_deep_as_go_does() {
    let nested = |depth: usize| [vec![b'['; depth], vec![b']'; depth]].concat();
    assert!(LazyJson::parse(&nested(10_000).into()).is_ok());
    assert_eq!(
        LazyJson::parse(&nested(10_001).into()).unwrap_err(),
        JsonError::TooDeep
    );
}

#[test]
fn a_value_opens_level_by_level_and_closes_again() {
    let text = r#"{"a":{"b":["x,}",{"c":1.0}],"d\"":null},"e":"\u003c"}"#;
    let mut json = LazyJson::parse(&Bytes::copy_from_slice(text.as_bytes())).unwrap();
    let inner = json.get_path(["a", "b"]).unwrap().into_array().unwrap();
    assert_eq!(inner[0].as_str().unwrap(), "x,}");
    assert_eq!(inner[1].get_path(["c"]).unwrap().as_number(), Some("1.0"));
    assert_eq!(json.get_path(["e"]).unwrap().as_str().unwrap(), "<");
    let members = json.object_mut().unwrap();
    assert!(
        members
            .get_mut("a")
            .unwrap()
            .object_mut()
            .unwrap()
            .contains_key("d\"")
    );
    assert_eq!(normalized(json.to_bytes()), text);
}

/// Random trees survive a round trip through the normaliser unchanged, as judged by serde_json.
#[test]
fn it_agrees_with_serde_json_about_any_tree() {
    use rand::{RngExt, SeedableRng, rngs::StdRng};
    fn tree(random: &mut StdRng, depth: u32) -> serde_json::Value {
        let text = |random: &mut StdRng| -> String {
            let length = random.random_range(0..6);
            (0..length)
                .map(|_| random.random_range('\0'..'\u{3000}'))
                .collect()
        };
        match random.random_range(0..if depth > 4 { 4 } else { 6 }) {
            0 => serde_json::Value::Null,
            1 => random.random::<bool>().into(),
            2 => random.random::<i64>().into(),
            3 => text(random).into(),
            4 => (0..random.random_range(0..5))
                .map(|_| tree(random, depth + 1))
                .collect(),
            _ => (0..random.random_range(0..5))
                .map(|_| (text(random), tree(random, depth + 1)))
                .collect(),
        }
    }
    let seed = rand::rng().random();
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    for _ in 0..2_000 {
        let tree = tree(&mut random, 0);
        let json = LazyJson::parse(&tree.to_string().into()).unwrap();
        assert_eq!(json.to_value(), tree);
        assert_eq!(LazyJson::parse(&json.to_bytes()).unwrap(), json);
    }
}

#[test]
fn a_body_with_broken_characters_is_decoded_and_one_with_a_tail_is_not() {
    let decode = |body: &[u8]| super::decode_lossy::<String>(body).ok();
    assert_eq!(decode(br#""hi \ud83d""#).as_deref(), Some("hi \u{fffd}"));
    assert_eq!(decode(b"\"Z\xfcrich\"").as_deref(), Some("Z\u{fffd}rich"));
    assert_eq!(decode(br#""\ud83d" 1"#), None);
}

#[test]
fn deeply_nested_unsorted_objects_are_sorted_at_every_level() {
    let (mut text, mut expected) = ("[]".to_owned(), "[]".to_owned());
    for level in 0..300 {
        text = format!(
            r#"{{"d":{{"y":0,"x":1}}, "b":0,"\u0061":[{text},{{"z":2,"z":3}}],"b":{level}}}"#
        );
        expected = format!(r#"{{"a":[{expected},{{"z":3}}],"b":{level},"d":{{"x":1,"y":0}}}}"#);
    }
    assert_eq!(LazyJson::parse(&text.into()).unwrap().to_bytes(), expected);
}
