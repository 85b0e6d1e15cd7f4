//! Why a command failed, on standard error: a sentence for people, a problem (RFC 9457) where answers are for programs.

use std::process::ExitCode;

use krakend_log::print_stderr;
use serde_json::{Value, json};

use super::{Output, client::Unreachable, output::Ended, refused::Refused};

/// Of a problem that the API does not have.
const UNREACHABLE: &str = "urn:krakend-cluster-manager:problem:unreachable";

/// The error and its causes in one line. Many name their cause themselves, and then it is not said again.
pub fn in_a_line(error: &anyhow::Error) -> String {
    error.chain().fold(String::new(), |told, cause| {
        let cause = cause.to_string();
        match told.contains(&cause) {
            true => told,
            false if told.is_empty() => cause,
            false => format!("{told}: {cause}"),
        }
    })
}

/// The exit code of a command, with the reason for a failure on standard error.
pub fn finish(result: anyhow::Result<()>, output: Output) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tell(&error, output);
            match error.downcast_ref::<Ended>() {
                Some(ended) => ExitCode::from(ended.code),
                None => ExitCode::FAILURE,
            }
        }
    }
}

/// Says it; nothing where there are no words.
pub fn tell(error: &anyhow::Error, output: Output) {
    let text = in_a_line(error);
    if text.is_empty() {
        return;
    }
    let told = match output {
        Output::Table => None,
        Output::Json | Output::Yaml => output.text(&problem(error, &text), |_| String::new()).ok(),
    };
    match told {
        Some(told) => print_stderr!("{told}"),
        None => print_stderr!("krakend-cluster-manager: {text}"),
    }
}

/// A manager's own problem as it came; else one without a status, because no answer had it.
fn problem(error: &anyhow::Error, text: &str) -> Value {
    let refused = error.downcast_ref::<Refused>();
    if let Some(refused) = refused.filter(|it| !it.problem.kind.is_empty()) {
        // These types always serialise.
        return serde_json::to_value(&*refused.problem).unwrap_or_default();
    }
    let (kind, title) = match error.is::<Unreachable>() {
        true => (UNREACHABLE, "No manager answered"),
        false => ("about:blank", "The command failed"),
    };
    json!({ "type": kind, "title": title, "detail": text })
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    fn told(error: anyhow::Error) -> Value {
        let text = in_a_line(&error);
        problem(&error, &text)
    }

    #[test]
    fn programs_read_the_manager_s_own_problem() {
        let body = br#"{"type": "urn:x:stale-parent", "title": "Conflict", "status": 409, "detail": "d", "diff": "+a"}"#;
        let refused = Refused::read(StatusCode::CONFLICT, body);
        let told = told(refused.into());
        assert_eq!(told["type"], "urn:x:stale-parent");
        assert_eq!(
            (&told["status"], &told["diff"]),
            (&json!(409), &json!("+a"))
        );
    }

    #[test]
    fn what_no_manager_said_is_a_problem_without_a_status() {
        let silent = told(Unreachable("nobody".into()).into());
        assert_eq!(silent["type"], UNREACHABLE);
        let other = told(anyhow::anyhow!("no file").context("reading a.json"));
        assert_eq!(other["detail"], "reading a.json: no file");
        assert_eq!(other["type"], "about:blank");
        let twice = told(anyhow::anyhow!("no file").context("reading a.json: no file"));
        assert_eq!(twice["detail"], "reading a.json: no file");
        let gateway = Refused::read(StatusCode::BAD_GATEWAY, b"<html>");
        assert_eq!(told(gateway.into())["type"], "about:blank");
        assert!(silent.get("status").is_none() && other.get("status").is_none());
    }
}
