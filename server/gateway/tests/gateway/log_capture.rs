//! Captures the log that a node would write.

use std::sync::{Arc, LazyLock};

use krakend_test_tools::wait_until;
use parking_lot::Mutex;

/// The subscriber is global, so the output includes lines from all tests of the process. A marker
/// must therefore be a name that only its test uses, and no word that a message could contain.
#[derive(Clone, Default)]
pub struct LogCapture(Arc<Mutex<Vec<u8>>>);

static CAPTURE: LazyLock<LogCapture> = LazyLock::new(|| {
    let capture = LogCapture::default();
    let writer = capture.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_writer(move || writer.clone())
        .without_time()
        .with_ansi(false);
    tracing::subscriber::set_global_default(subscriber.finish()).expect("the only one");
    capture
});

impl std::io::Write for LogCapture {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl LogCapture {
    pub fn global() -> &'static Self {
        &CAPTURE
    }

    pub fn lines(&self, marker: &str) -> Vec<String> {
        let bytes = self.0.lock();
        let text = std::str::from_utf8(&bytes).expect("text");
        let matching = text.lines().filter(|line| line.contains(marker));
        matching.map(str::to_owned).collect()
    }

    /// The lines that contain `marker`, with every digit replaced by zero.
    pub fn masked_lines(&self, marker: &str) -> Vec<String> {
        let mask = |line: &String| line.replace(|letter: char| letter.is_ascii_digit(), "0");
        self.lines(marker).iter().map(mask).collect()
    }

    /// Returns the message of the only line that contains `marker`.
    pub async fn wait_for_line(&self, marker: &str) -> String {
        wait_until(marker, || !self.lines(marker).is_empty()).await;
        let lines = self.lines(marker);
        assert_eq!(lines.len(), 1, "{lines:#?}");
        lines[0].split_once(": ").expect("a target").1.to_owned()
    }
}
