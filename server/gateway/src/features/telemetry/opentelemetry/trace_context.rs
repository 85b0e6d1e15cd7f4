//! Propagates `traceparent` and `tracestate` by the rules of W3C Trace Context, level 2. The SDK's
//! propagator takes fields of any length, drops the random flag, and reads one line of `tracestate`.

use std::sync::LazyLock;

use opentelemetry::Context;
use opentelemetry::propagation::text_map_propagator::FieldIter;
use opentelemetry::propagation::{Extractor, Injector, TextMapPropagator};
use opentelemetry::trace::{
    SpanContext, SpanId, TraceContextExt as _, TraceFlags, TraceId, TraceState,
};
use regex::Regex;

const TRACEPARENT: &str = "traceparent";
const TRACESTATE: &str = "tracestate";
/// The flags `sampled` and `random-trace-id`.
const KNOWN_FLAGS: u8 = 0b11;
const MAX_STATE_MEMBERS: usize = 32;

static FIELDS: LazyLock<[String; 2]> = LazyLock::new(|| [TRACEPARENT, TRACESTATE].map(Into::into));
static STATE_MEMBER: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"^([a-z0-9][a-z0-9_*/@-]{0,255})=([ -~&&[^,=]]{1,256})$";
    Regex::new(pattern).expect("the pattern is valid")
});

#[derive(Debug)]
pub struct TraceContextPropagator;

impl TextMapPropagator for TraceContextPropagator {
    fn inject_context(&self, context: &Context, injector: &mut dyn Injector) {
        let span = context.span();
        let span = span.span_context();
        if span.is_valid() {
            let flags = span.trace_flags().to_u8() & KNOWN_FLAGS;
            let parent = format!("00-{}-{}-{flags:02x}", span.trace_id(), span.span_id());
            injector.set(TRACEPARENT, parent);
            injector.set(TRACESTATE, span.trace_state().header());
        }
    }

    fn extract_with_context(&self, context: &Context, extractor: &dyn Extractor) -> Context {
        match remote_span(extractor) {
            Some(span) => context.with_remote_span_context(span),
            None => context.clone(),
        }
    }

    fn fields(&self) -> FieldIter<'_> {
        FieldIter::new(&*FIELDS)
    }
}

fn remote_span(extractor: &dyn Extractor) -> Option<SpanContext> {
    let [parent] = extractor.get_all(TRACEPARENT)?[..] else {
        return None;
    };
    let mut fields = parent.trim().split('-');
    let mut next_field = |digits: usize| {
        let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        let field = fields.next()?;
        (field.len() == digits && field.bytes().all(is_digit)).then_some(field)
    };
    let version = next_field(2)?;
    let trace_id = TraceId::from_hex(next_field(32)?).ok()?;
    let span_id = SpanId::from_hex(next_field(16)?).ok()?;
    let flags = u8::from_str_radix(next_field(2)?, 16).ok()?;
    // Only a later version may have further fields.
    if version == "ff" || (version == "00" && fields.next().is_some()) {
        return None;
    }
    let flags = TraceFlags::new(flags & KNOWN_FLAGS);
    let state = trace_state(extractor).unwrap_or_default();
    Some(SpanContext::new(trace_id, span_id, flags, true, state)).filter(SpanContext::is_valid)
}

/// Returns `None` if a member is malformed, because the others cannot be relied on then.
fn trace_state(extractor: &dyn Extractor) -> Option<TraceState> {
    let lines = extractor.get_all(TRACESTATE)?;
    let members = lines.iter().flat_map(|line| line.split(',')).map(str::trim);
    let mut pairs: Vec<(&str, &str)> = Vec::new();
    for (index, member) in members.filter(|member| !member.is_empty()).enumerate() {
        let (_, [key, value]) = STATE_MEMBER.captures(member)?.extract();
        if index == MAX_STATE_MEMBERS {
            return None;
        }
        if pairs.iter().all(|(known, _)| *known != key) {
            pairs.push((key, value));
        }
    }
    TraceState::from_key_value(pairs).ok()
}

#[cfg(test)]
mod tests {
    use http::HeaderMap;
    use opentelemetry_http::{HeaderExtractor, HeaderInjector};

    use super::*;

    const IDS: &str = "abababababababababababababababab-cdcdcdcdcdcdcdcd";

    fn forwarded(parents: &[&str], states: &[&str]) -> HeaderMap {
        let mut received = HeaderMap::new();
        for (name, lines) in [(TRACEPARENT, parents), (TRACESTATE, states)] {
            for line in lines {
                received.append(name, line.replace("IDS", IDS).parse().unwrap());
            }
        }
        let context = TraceContextPropagator.extract(&HeaderExtractor(&received));
        let mut sent = HeaderMap::new();
        TraceContextPropagator.inject_context(&context, &mut HeaderInjector(&mut sent));
        sent
    }

    #[test]
    fn a_malformed_parent_continues_no_trace() {
        for parent in [
            "00-IDS-1",
            "000-IDS-01",
            "00-IDSc-01",
            "00-IDS-01-",
            "ff-IDS-01",
            "00-IDS-0A",
        ] {
            assert!(forwarded(&[parent], &[]).is_empty(), "{parent}");
        }
        assert!(forwarded(&["00-IDS-01", "00-IDS-01"], &[]).is_empty());
    }

    #[test]
    fn known_flags_and_all_lines_of_a_valid_state_are_passed_on() {
        let sent = forwarded(&["01-IDS-0b-later"], &["a=1 ,, b=2", "a=3,c=4"]);
        assert_eq!(sent[TRACEPARENT], format!("00-{IDS}-03"));
        assert_eq!(sent[TRACESTATE], "a=1,b=2,c=4");
        assert_eq!(forwarded(&["00-IDS-01"], &["a=1,B=2"])[TRACESTATE], "");
    }
}
