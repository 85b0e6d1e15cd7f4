//! Forwards a gateway process's output to the node's log, and retains its last lines.

use std::collections::VecDeque;
use std::sync::Arc;

use krakend_gateway::without_query_credentials;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tracing::Level;

use super::backend_errors::BackendErrorReader;

/// How many lines are retained. This is enough for a Go panic with its stack trace.
const MAX_LINES: usize = 200;
/// Longer lines are truncated to this length.
const MAX_LINE_BYTES: usize = 16 * 1024;

/// How many lines of a trial process are retained. It logs several for each endpoint.
const MAX_TRIAL_LINES: usize = 200_000;

/// The last output lines of one process, oldest first.
#[derive(Debug, Clone)]
pub(crate) struct ProcessOutputTail {
    lines: Arc<Mutex<VecDeque<String>>>,
    /// Receives the backend errors in the output. `None` for a trial process, whose lines are retained but not logged.
    errors: Option<Arc<BackendErrorReader>>,
}

impl ProcessOutputTail {
    pub(crate) fn new(errors: Option<BackendErrorReader>) -> Self {
        Self {
            lines: Arc::default(),
            errors: errors.map(Arc::new),
        }
    }

    fn push(&self, line: String) {
        let capacity = if self.errors.is_none() {
            MAX_TRIAL_LINES
        } else {
            MAX_LINES
        };
        let mut lines = self.lines.lock();
        if lines.len() == capacity {
            lines.pop_front();
        }
        lines.push_back(line);
    }

    pub(crate) fn to_vec(&self) -> Vec<String> {
        let lines = self.lines.lock();
        lines.iter().cloned().collect()
    }

    /// Returns the lines before any Go stack trace. The trace does not help the configuration's author, and is still in the log.
    pub(crate) fn without_trace(&self) -> Vec<String> {
        let mut lines = self.to_vec();
        let trace = lines.iter().position(|it| it.starts_with("goroutine "));
        if let Some(index) = trace.filter(|index| *index > 0) {
            lines.truncate(index);
        }
        while lines.last().is_some_and(String::is_empty) {
            lines.pop();
        }
        lines
    }

    pub(crate) fn any_contains(&self, text: &str) -> bool {
        let lines = self.lines.lock();
        lines.iter().any(|l| l.contains(text))
    }
}

/// Reads `output` line by line until EOF. It must never stop earlier, because a gateway whose pipe is full or closed stops
/// serving.
pub(crate) async fn capture_output(
    output: impl AsyncRead + Unpin,
    pid: u32,
    tail: ProcessOutputTail,
) {
    let mut output = BufReader::new(output);
    let mut line = Vec::new();
    while let Ok(chunk) = output.fill_buf().await {
        if chunk.is_empty() {
            break;
        }
        let end = chunk.iter().position(|&b| b == b'\n');
        let piece = &chunk[..end.unwrap_or(chunk.len())];
        let remaining = MAX_LINE_BYTES - line.len();
        line.extend_from_slice(&piece[..piece.len().min(remaining)]);
        let used = end.map_or(chunk.len(), |index| index + 1);
        output.consume(used);
        if end.is_some() {
            finish_line(&mut line, pid, &tail);
        }
    }
    if !line.is_empty() {
        finish_line(&mut line, pid, &tail);
    }
}

fn finish_line(line: &mut Vec<u8>, pid: u32, tail: &ProcessOutputTail) {
    let text = without_query_credentials(String::from_utf8_lossy(line).trim_end()).into_owned();
    line.clear();
    if let Some(errors) = &tail.errors {
        emit(pid, &text);
        errors.read_line(&text);
    }
    tail.push(text);
}

fn emit(pid: u32, line: &str) {
    match parse_level(line) {
        Level::ERROR => tracing::error!(target: krakend_log::GATEWAY_OUTPUT_TARGET, pid, "{line}"),
        Level::WARN => tracing::warn!(target: krakend_log::GATEWAY_OUTPUT_TARGET, pid, "{line}"),
        Level::DEBUG => tracing::debug!(target: krakend_log::GATEWAY_OUTPUT_TARGET, pid, "{line}"),
        _ => tracing::info!(target: krakend_log::GATEWAY_OUTPUT_TARGET, pid, "{line}"),
    }
}

/// Parses a line's log level. KrakenD prints it before a colon, or after an arrow with `telemetry/logging`. Access log lines have
/// no level.
fn parse_level(line: &str) -> Level {
    let after_arrow = line.split_once("\u{25b6} ").map(|(_, rest)| rest);
    let before_colon = line
        .split_once(": ")
        .and_then(|(head, _)| head.rsplit(' ').next());
    match after_arrow
        .or(before_colon)
        .unwrap_or_default()
        .trim_start()
    {
        token if token.starts_with("DEBUG") => Level::DEBUG,
        token if token.starts_with("WARN") => Level::WARN,
        token if token.starts_with("ERROR") || token.starts_with("CRIT") => Level::ERROR,
        _ => Level::INFO,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_keep_the_level_that_krakend_gave_them() {
        for (line, expected) in [
            (
                "2026/12/24 08:50:11 KRAKEND DEBUG: [BACKEND: GET /e] x",
                Level::DEBUG,
            ),
            (
                "2026/12/24 08:50:11 KRAKEND ERROR: listen tcp: no",
                Level::ERROR,
            ),
            (
                " 2026/12/24 - 08:50:11.123  \u{25b6} WARNIN [SERVICE] ERROR: x",
                Level::WARN,
            ),
            (
                "KRAKEND 2026/12/24 - 08:50:11.123 \u{25b6} CRITIC x",
                Level::ERROR,
            ),
            (
                r#"[GIN] 2026/12/24 - 08:44:44 | 200 | 848µs | 127.0.0.1 | GET "/DEBUG: x""#,
                Level::INFO,
            ),
            ("", Level::INFO),
        ] {
            assert_eq!(parse_level(line), expected, "{line}");
        }
    }

    #[tokio::test]
    async fn only_the_last_lines_are_kept_and_overlong_ones_and_traces_are_cut() {
        let mut text = String::new();
        for n in 0..MAX_LINES + 5 {
            text.push_str(&format!("line {n}\n"));
        }
        let tail = ProcessOutputTail::new(Some(BackendErrorReader::without_endpoints()));
        capture_output(text.as_bytes(), 1, tail.clone()).await;
        let lines = tail.to_vec();
        assert_eq!(lines.len(), MAX_LINES);
        assert_eq!(lines[0], "line 5");

        let panic = ProcessOutputTail::new(Some(BackendErrorReader::without_endpoints()));
        let text = "INFO: starts\npanic: no route\n\ngoroutine 1 [running]:\nmain.main()\n";
        capture_output(text.as_bytes(), 1, panic.clone()).await;
        assert_eq!(panic.without_trace(), ["INFO: starts", "panic: no route"]);

        let long = ProcessOutputTail::new(Some(BackendErrorReader::without_endpoints()));
        capture_output("x".repeat(MAX_LINE_BYTES * 2).as_bytes(), 1, long.clone()).await;
        assert_eq!(long.to_vec()[0].len(), MAX_LINE_BYTES);
    }
}
