//! Notifications to systemd (`sd_notify(3)`): ready, stopping, a status line, and watchdog pings. Without `NOTIFY_SOCKET` they
//! are no-ops.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use nix::sys::time::TimeSpec;
use nix::time::{ClockId, clock_gettime};

/// Sends notifications to the service manager's socket, if there is one.
pub struct SystemdNotifier {
    target: Option<(UnixDatagram, SocketAddr)>,
    watchdog: Option<Duration>,
}

impl SystemdNotifier {
    /// Creates a notifier from the environment variables that systemd sets.
    pub fn from_environment() -> Self {
        let variable = |name: &str| std::env::var(name).ok();
        let own_pid = std::process::id().to_string();
        let is_for_this_process = variable("WATCHDOG_PID").is_none_or(|pid| pid == own_pid);
        let watchdog = variable("WATCHDOG_USEC").filter(|_| is_for_this_process);
        Self::new(variable("NOTIFY_SOCKET").as_deref(), watchdog.as_deref())
    }

    pub(crate) fn new(socket: Option<&str>, watchdog_usec: Option<&str>) -> Self {
        let address = socket.and_then(|path| match path.strip_prefix('@') {
            Some(name) => SocketAddr::from_abstract_name(name).ok(),
            None => SocketAddr::from_pathname(path).ok(),
        });
        let target = address.and_then(|address| {
            let socket = UnixDatagram::unbound().ok()?;
            // A service manager that does not read its socket must not block the gateway.
            socket.set_nonblocking(true).ok()?;
            Some((socket, address))
        });
        let period = watchdog_usec.and_then(|text| text.parse().ok());
        let period = period.filter(|usec| *usec > 0).map(Duration::from_micros);
        Self {
            watchdog: period.filter(|_| target.is_some()),
            target,
        }
    }

    /// Reports that the node has finished starting or reloading.
    pub fn ready(&self) {
        self.send("READY=1");
    }

    /// Reports that the node is reloading its files, until [`SystemdNotifier::ready`] is called.
    pub fn reloading(&self) {
        let now = clock_gettime(ClockId::CLOCK_MONOTONIC).unwrap_or(TimeSpec::new(0, 0));
        let usec = Duration::from(now).as_micros();
        self.send(&format!("RELOADING=1\nMONOTONIC_USEC={usec}"));
    }

    /// Reports that the node has begun to shut down.
    pub fn stopping(&self) {
        self.send("STOPPING=1");
    }

    /// Sets the status line that `systemctl status` shows.
    pub fn status(&self, line: &str) {
        self.send(&format!("STATUS={}", line.replace('\n', " ")));
    }

    /// Sends a keep-alive ping to systemd's watchdog.
    pub fn ping_watchdog(&self) {
        self.send("WATCHDOG=1");
    }

    /// Returns the interval between watchdog pings, which is half of systemd's timeout.
    pub fn watchdog_interval(&self) -> Option<Duration> {
        self.watchdog.map(|limit| limit / 2)
    }

    fn send(&self, text: &str) {
        if let Some((socket, address)) = &self.target
            && let Err(error) = socket.send_to_addr(text.as_bytes(), address)
        {
            tracing::debug!("the service manager was not told {text}: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn systemd_receives_each_notification_at_a_path_and_at_an_abstract_name() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("notify");
        let name = format!("krakend-node-test-{}", std::process::id());
        let at_path = UnixDatagram::bind(&path).expect("bound");
        let address = SocketAddr::from_abstract_name(&name).expect("an address");
        let at_name = UnixDatagram::bind_addr(&address).expect("bound");
        let cases = [
            (path.display().to_string(), at_path),
            (format!("@{name}"), at_name),
        ];
        for (socket, listener) in cases {
            let notifier = SystemdNotifier::new(Some(&socket), Some("4000000"));
            notifier.ready();
            notifier.status("joined,\nall well");
            notifier.ping_watchdog();
            notifier.stopping();
            notifier.reloading();
            let mut buffer = [0; 64];
            for expected in [
                "READY=1",
                "STATUS=joined, all well",
                "WATCHDOG=1",
                "STOPPING=1",
            ] {
                let length = listener.recv(&mut buffer).expect("heard");
                assert_eq!(&buffer[..length], expected.as_bytes());
            }
            let length = listener.recv(&mut buffer).expect("heard");
            let message = String::from_utf8_lossy(&buffer[..length]);
            let usec = message.strip_prefix("RELOADING=1\nMONOTONIC_USEC=");
            assert!(usec.and_then(|usec| usec.parse::<u64>().ok()) > Some(0));
            let interval = notifier.watchdog_interval();
            assert_eq!(interval, Some(Duration::from_secs(2)));
        }
    }

    #[test]
    fn without_systemd_nothing_is_sent_and_the_watchdog_is_off() {
        let notifier = SystemdNotifier::new(None, Some("4000000"));
        notifier.ready();
        assert_eq!(notifier.watchdog_interval(), None);
        assert_eq!(
            SystemdNotifier::new(Some("@x"), Some("0")).watchdog_interval(),
            None
        );
    }
}
