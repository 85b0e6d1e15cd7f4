//! A runaway template ends in an error that names the limit and the line.

use std::time::{Duration, Instant};

use krakend_template::{RenderOptions, TemplateErrorKind};

use crate::{render, render_with};

/// Defines `$l`, a list that shares its halves and prints 2^60 items, and an equal list `$m`.
const SHARED_LISTS: &str = "{{ $l := list 1 }}{{ $m := list 1 }}{{ range 60 }}{{ $l = list $l $l }}{{ $m = list $m $m }}{{ end }}";
const CYCLE: &str = "{{ $d := dict }}{{ $_ := set $d `a` $d }}";

fn assert_limit_with(text: &str, limit: &str, options: &RenderOptions) {
    let error = render_with(&format!("\n{text}"), options).unwrap_err();
    let is_named =
        matches!(&error.kind, TemplateErrorKind::Limit(message) if message.contains(limit));
    assert!(is_named, "{text:.200}: {error}");
    assert_eq!(error.position.to_string(), "conf/main.tmpl:2");
}

/// The long timeout keeps a busy machine from reaching the time limit first.
fn assert_limit(text: &str, limit: &str) {
    let options = RenderOptions {
        timeout: Duration::from_secs(300),
        ..RenderOptions::default()
    };
    assert_limit_with(text, limit, &options);
}

/// Runs a test with three quarters of a default thread's stack, to show that rendering leaves the rest to its caller.
fn on_small_stack(test: impl FnOnce() + Send + 'static) {
    let thread = std::thread::Builder::new().stack_size(1536 << 10);
    thread.spawn(test).unwrap().join().unwrap();
}

#[test]
fn long_loops_reach_the_time_limit() {
    let options = RenderOptions {
        timeout: Duration::from_millis(100),
        ..RenderOptions::default()
    };
    for text in [
        "{{ range 9000000000000 }}{{ end }}",
        "{{ until 50000 | uniq }}",
        &format!("{SHARED_LISTS}{{{{ deepEqual $l $m }}}}"),
        &format!("{SHARED_LISTS}{{{{ $l }}}}"),
        &format!("{SHARED_LISTS}{{{{ toJson $l }}}}"),
    ] {
        let started = Instant::now();
        assert_limit_with(text, "time limit of 100ms", &options);
        assert!(started.elapsed() < Duration::from_secs(10));
    }
}

#[test]
fn the_output_may_reach_its_limit_but_not_exceed_it() {
    let options = RenderOptions {
        max_output_bytes: 10,
        ..RenderOptions::default()
    };
    assert!(render_with("{{ range 10 }}x{{ end }}", &options).is_ok());
    assert_limit_with(
        "{{ range 10 }}x{{ end }}",
        "size limit of 10 bytes",
        &options,
    );
}

#[test]
fn strings_have_a_size_limit() {
    for action in [
        "repeat 9000000000000000000 `abc`",
        "indent 9000000000000 `a`",
        "repeat 1000 `\\n` | replace `\\n` \"\\n\" | nindent 1000000",
        "replace `a` $big (repeat 10000 `a`)",
        "regexReplaceAll `a` (repeat 10000 `a`) $big",
        "regexReplaceAll `.+` $big (repeat 10000 `$0`)",
        "wrapWith 1 $big (repeat 10000 `a`)",
        "until 10000 | join $big",
        "until 10000 | printf `%1000000d`",
        "range 99 }}{{ $big = cat $big $big }}{{ end",
    ] {
        let text = format!("{{{{ $big := repeat 100000 `b` }}}}{{{{ {action} }}}}");
        assert_limit(&text, "size limit of 16 MiB");
    }
    assert_limit(
        "{{ printf `%99999999999999999999d` 1 }}",
        "limit of 1000000",
    );
    let sum = "{{ $s := repeat 15000000 `0` }}{{ add $s $s $s $s $s }}";
    assert_limit(sum, "size limit of 64 MiB");
    assert_limit("{{ printf `%.*f` 2000000 1.0 }}", "limit of 1000000");
    assert_eq!(
        render("{{ printf `%.100000e` 1.0 | len }}").unwrap().text,
        "100006"
    );
}

#[test]
fn lists_have_a_size_limit() {
    for text in [
        "{{ until 9000000000000 }}",
        "{{ seq -9000000000000 }}",
        "{{ repeat 2000000 `a` | splitList `` }}",
        "{{ repeat 2000000 `0,` | printf `[%s0]` | fromJson }}",
        "{{ $l := list 1 }}{{ range 99 }}{{ $l = concat $l $l }}{{ end }}",
    ] {
        assert_limit(text, "size limit of 1000000 items");
    }
}

#[test]
fn all_allocations_together_have_a_limit() {
    let growing_list =
        "{{ $l := list }}{{ range 999 }}{{ $l = repeat 9000000 `a` | append $l }}{{ end }}";
    assert_limit(growing_list, "allocation limit of 256 MiB");
    assert_limit(
        &format!("{SHARED_LISTS}{{{{ deepCopy $l }}}}"),
        "allocation limit",
    );
}

#[test]
fn regular_expressions_and_derived_secrets_have_limits() {
    assert_limit(
        "{{ regexMatch `((a{999}){999}){999}` `a` }}",
        "regular expression exceeds the size limit",
    );
    assert_limit(
        "{{ regexMatch (print (repeat 99 `(`) (repeat 99 `)`)) `a` }}",
        "nesting limit of 50",
    );
    let text = "{{ $_ := env `PASSWORD` | print (seq 5000) | splitList ` ` }}";
    assert_limit(text, "derived from secrets exceed the limit of 4096");
}

#[test]
fn a_dictionary_that_contains_itself_reaches_the_depth_limit() {
    for action in [
        "$d",
        "toPrettyJson $d",
        "deepCopy $d",
        "merge $d $d",
        "printf `%d` $d",
    ] {
        assert_limit(&format!("{CYCLE}{{{{ {action} }}}}"), "depth limit of 200");
    }
    let rendering = render(&format!("{CYCLE}{{{{ len $d.a.a.a }}}}")).unwrap();
    assert_eq!(rendering.text, "1");
}

#[test]
fn recursion_fits_a_small_stack() {
    on_small_stack(|| {
        let nested_calls = format!("{}1{}", "(list ".repeat(80), ")".repeat(80));
        for body in [
            "{{ template `t` }}",
            "{{ range 1 }}{{ with 1 }}{{ template `t` }}{{ end }}{{ end }}",
            &format!("{{{{ template `t` {nested_calls} }}}}"),
        ] {
            let text = format!("{{{{ define `t` }}}}{body}{{{{ end }}}}{{{{ template `t` }}}}");
            assert_limit(&text, "call depth limit of 400");
        }
    });
}

#[test]
fn deep_values_at_the_deepest_call_fit_a_small_stack() {
    on_small_stack(|| {
        let pattern = format!("{}a{}", "(".repeat(24), ")*".repeat(24));
        for action in ["print $d", "toJson $d", "deepCopy $d", "merge $d $d"] {
            let leaf = format!("{{{{ regexMatch `{pattern}` `a` }}}}{CYCLE}{{{{ {action} }}}}");
            let body = format!(
                "{{{{ range . }}}}{{{{ template `t` (sub $ 1) }}}}{{{{ else }}}}{leaf}{{{{ end }}}}"
            );
            let text = format!("{{{{ define `t` }}}}{body}{{{{ end }}}}{{{{ template `t` 197 }}}}");
            assert_limit(&text, "depth limit of 200");
        }
    });
}

#[test]
fn deeply_nested_source_fits_a_small_stack() {
    on_small_stack(|| {
        assert_limit(&"{{ if 1 }}".repeat(100_000), "nesting limit of 90");
        assert_limit(
            &format!("{{{{ {} }}}}", "(".repeat(100_000)),
            "nesting limit of 90",
        );
        let chain = |length| {
            format!(
                "{{{{ if 0 }}}}{}{{{{ else }}}}",
                "{{ else if 0 }}".repeat(length)
            )
        };
        assert_limit(&chain(100_000), "limit of 200 branches");
        let deepest = chain(200) + &"{{ with 1 }}".repeat(89) + "x" + &"{{ end }}".repeat(90);
        assert_eq!(render(&deepest).unwrap().text, "x");
    });
}

#[test]
fn dropping_a_deep_value_fits_a_small_stack() {
    on_small_stack(|| {
        let text = "{{ $v := 1 }}{{ range 50000 }}{{ $v = dict `a` (list $v) }}{{ end }}";
        assert!(render(text).is_ok());
    });
}
