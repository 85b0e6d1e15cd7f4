//! Writes to the local syslog daemon in the format of Go's `log/syslog`.

use std::io;
use std::os::unix::net::UnixDatagram;

use super::log_pattern::{LogRecord, TimeFormat};
use super::logging::LogLevel;

const SOCKET_PATHS: [&str; 3] = ["/dev/log", "/var/run/syslog", "/var/run/log"];
/// The facility `local3`, which is KrakenD's default.
const DEFAULT_FACILITY: u8 = 19;

#[derive(Debug)]
pub struct SyslogWriter {
    socket: UnixDatagram,
    priority: u8,
    tag: String,
    time_format: TimeFormat,
}

impl SyslogWriter {
    pub fn open(facility: &str, level: LogLevel, prefix: &str) -> io::Result<Self> {
        let socket = UnixDatagram::unbound()?;
        let connected = SOCKET_PATHS.iter().any(|path| socket.connect(path).is_ok());
        if !connected {
            return Err(io::Error::other("Unix syslog delivery error"));
        }
        // A stalled syslog daemon must not block requests.
        socket.set_nonblocking(true)?;
        let program = std::env::args().next().unwrap_or_default();
        Ok(SyslogWriter {
            socket,
            priority: priority(facility, level),
            tag: match prefix {
                "" => program,
                prefix => prefix.to_owned(),
            },
            time_format: TimeFormat::parse("Jan 02 15:04:05"),
        })
    }

    pub fn send(&self, record: &LogRecord) {
        let text = format!(
            "<{}>{} {}[{}]: {} > {}\n",
            self.priority,
            self.time_format.format(&record.time),
            self.tag,
            std::process::id(),
            record.level,
            record.message
        );
        // Ignore errors, because there is nowhere to report a failure to log.
        let _ = self.socket.send(text.as_bytes());
    }
}

/// KrakenD gives all lines the severity of the configured level.
fn priority(facility: &str, level: LogLevel) -> u8 {
    let local = facility.to_lowercase();
    let local = local.strip_prefix("local").and_then(|it| it.parse().ok());
    let facility = local
        .filter(|number: &u8| *number < 8)
        .map_or(DEFAULT_FACILITY, |number| 16 + number);
    let severity = match level {
        LogLevel::Critical | LogLevel::Notice => 2,
        LogLevel::Error => 3,
        LogLevel::Warning => 4,
        LogLevel::Info => 6,
        LogLevel::Debug => 7,
    };
    facility * 8 + severity
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn priorities_are_those_of_krakend() {
        assert_eq!(priority("", LogLevel::Critical), 19 * 8 + 2);
        assert_eq!(priority("LOCAL7", LogLevel::Debug), 23 * 8 + 7);
        assert_eq!(priority("local9", LogLevel::Error), 19 * 8 + 3);
    }
}
