//! Notifications to systemd (`sd_notify(3)`): ready, stopping, a status line, and watchdog pings. Without `NOTIFY_SOCKET` they
//! are no-ops.
//!
//! The socket is our own, because that of `sd_notify::notify` blocks, and has no abstract addresses.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use sd_notify::NotifyState;

/// Sends notifications to the service manager's socket, if there is one.
pub struct SystemdNotifier {
    target: Option<(UnixDatagram, SocketAddr)>,
    watchdog: Option<Duration>,
}

impl SystemdNotifier {
    /// Creates a notifier from the environment variables that systemd sets.
    pub fn from_environment() -> Self {
        let socket = std::env::var("NOTIFY_SOCKET").ok();
        Self::new(socket.as_deref(), sd_notify::watchdog_enabled())
    }

    pub(crate) fn new(socket: Option<&str>, watchdog: Option<Duration>) -> Self {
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
        Self {
            watchdog: watchdog.filter(|timeout| !timeout.is_zero() && target.is_some()),
            target,
        }
    }

    /// Reports that the node has finished starting or reloading.
    pub fn ready(&self) {
        self.send([NotifyState::Ready]);
    }

    /// Reports that the node is reloading its files, until [`SystemdNotifier::ready`] is called.
    pub fn reloading(&self) {
        let now = NotifyState::monotonic_usec_now();
        self.send([NotifyState::Reloading].into_iter().chain(now));
    }

    /// Reports that the node has begun to shut down.
    pub fn stopping(&self) {
        self.send([NotifyState::Stopping]);
    }

    /// Sets the status line that `systemctl status` shows.
    pub fn status(&self, line: &str) {
        self.send([NotifyState::Status(&line.replace('\n', " "))]);
    }

    /// Sends a keep-alive ping to systemd's watchdog.
    pub fn ping_watchdog(&self) {
        self.send([NotifyState::Watchdog]);
    }

    /// Returns the interval between watchdog pings, which is half of systemd's timeout.
    pub fn watchdog_interval(&self) -> Option<Duration> {
        self.watchdog.map(|limit| limit / 2)
    }

    fn send<'a>(&self, states: impl IntoIterator<Item = NotifyState<'a>>) {
        let lines: Vec<_> = states.into_iter().map(|state| state.to_string()).collect();
        let text = lines.join("\n");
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
            let notifier = SystemdNotifier::new(Some(&socket), Some(Duration::from_secs(4)));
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
        let notifier = SystemdNotifier::new(None, Some(Duration::from_secs(4)));
        notifier.ready();
        assert_eq!(notifier.watchdog_interval(), None);
        assert_eq!(
            SystemdNotifier::new(Some("@x"), Some(Duration::ZERO)).watchdog_interval(),
            None
        );
    }
}
