//! Secrets are listed with their derivations, and never appear in errors.

use crate::{PASSWORD, render};

fn secret_values(text: &str) -> Vec<String> {
    let secrets = render(text).unwrap().secrets;
    secrets.into_iter().map(|secret| secret.value).collect()
}

fn error_message(text: &str) -> String {
    render(text).unwrap_err().kind.to_string()
}

#[test]
fn a_secret_that_was_read_is_listed_with_its_variable() {
    let rendering = render("{{ expandenv `$PASSWORD $PLAIN $EMPTY_SECRET` }}").unwrap();
    let [secret] = &rendering.secrets[..] else {
        panic!("{rendering:?}");
    };
    assert_eq!((&*secret.value, &*secret.variable), (PASSWORD, "PASSWORD"));
    assert!(!format!("{rendering:?}").contains("swordfish"));
}

#[test]
fn strings_derived_from_a_secret_are_listed() {
    for (pipeline, derived) in [
        ("env `PASSWORD` | upper", "HUNTER\"2,SWORDFISH"),
        ("env `PASSWORD` | splitList `,`", "swordfish"),
        (
            "env `PASSWORD` | splitList `,` | last | b64enc",
            "c3dvcmRmaXNo",
        ),
        ("env `PASSWORD` | printf `x%s` | trunc 5", "xhunt"),
        (
            "env `PASSWORD` | dict `k` | toJson",
            r#"{"k":"hunter\"2,swordfish"}"#,
        ),
        ("env `CREDENTIALS` | fromJson", "s3cret"),
    ] {
        let values = secret_values(&format!("{{{{ {pipeline} }}}}"));
        assert!(
            values.iter().any(|value| value == derived),
            "{pipeline}: {values:?}"
        );
    }
}

#[test]
fn strings_that_only_pass_by_a_secret_are_not_listed() {
    let text = "{{ $s := env `PASSWORD` }}{{ $d := dict `user` (upper `bob`) `password` $s }}
        {{ get $d `user` | lower }}{{ ternary `a` $s true }}{{ printf `<%s>` $s }}{{ kindOf $s }}{{ deepCopy $d }}";
    assert_eq!(secret_values(text), [PASSWORD]);
}

#[test]
fn an_error_names_a_secret_instead_of_showing_it() {
    for (pipeline, expected) in [
        (
            "env `PASSWORD` | printf `bad: %s!` | fail",
            "`fail`: bad: ${secret:PASSWORD}!",
        ),
        (
            "env `PASSWORD` | b64enc | fail",
            "`fail`: ${secret:PASSWORD}",
        ),
        (
            "env `PASSWORD` | quote | fail",
            "`fail`: ${secret:PASSWORD}",
        ),
        (
            "(env `CREDENTIALS` | fromJson).login | last | fail",
            "`fail`: ${secret:CREDENTIALS}",
        ),
        (
            "env `PASSWORD` | print `../` | include",
            "`include`: \"../${secret:PASSWORD}\" is outside the directory",
        ),
        (
            "mustRegexMatch (env `PASSWORD` | print `(`) ``",
            "`mustRegexMatch`: invalid regular expression: unclosed group",
        ),
    ] {
        assert_eq!(error_message(&format!("{{{{ {pipeline} }}}}")), expected);
    }
}

#[test]
fn overlapping_secrets_are_both_hidden() {
    let text = "{{ $_ := env `OVERLAPPING` }}{{ print (env `PASSWORD`) `hook` | fail }}";
    assert_eq!(
        error_message(text),
        "`fail`: ${secret:PASSWORD}${secret:OVERLAPPING}"
    );
}

#[test]
fn cutting_a_long_message_reveals_no_part_of_a_secret() {
    let message = error_message("{{ print (repeat 4080 `.`) (env `PASSWORD`) `tail` | fail }}");
    assert!(message.ends_with(".${secret:PASSWORD}…"), "{message}");
}

#[test]
fn the_name_of_a_missing_partial_is_redacted() {
    let rendering = render("{{ env `PASSWORD` | include }}").unwrap();
    assert_eq!(rendering.missing_includes[0].name, "${secret:PASSWORD}");
}
