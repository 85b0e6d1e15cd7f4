//! The limits on connections and buffered data, fitted to the files and the memory that the process may use.

use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

use krakend_gateway::{BufferLimits, ConnectionLimits};
use krakend_system::open_files::{max_open_files, raise_open_file_limit};

/// The file descriptors reserved for listeners, stored state and sessions with managers.
const RESERVED_FILES: usize = 128;
/// Each thread has a runtime with its own file descriptors, so a mistyped number could exhaust them.
const MAX_THREADS: NonZeroUsize = NonZeroUsize::new(1_024).unwrap();

/// The limits that the operator configured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::Args)]
pub struct LimitSettings {
    /// Number of threads that serve requests [default: one for each available CPU core]
    #[arg(long, value_name = "NUMBER", env = "KRAKEND_NODE_THREADS")]
    pub threads: Option<NonZeroUsize>,
    /// Maximum number of concurrent client connections [default: 10000]
    #[arg(long, value_name = "NUMBER", env = "KRAKEND_NODE_MAX_CONNECTIONS")]
    pub max_connections: Option<NonZeroUsize>,
    /// Maximum size of a buffered body [default: 67108864]
    #[arg(long, value_name = "BYTES", env = "KRAKEND_NODE_MAX_BODY_BYTES")]
    pub max_body_bytes: Option<NonZeroUsize>,
    /// Memory limit for the buffers of all requests [default: 536870912, at most a third of a container's memory]
    #[arg(long, value_name = "BYTES", env = "KRAKEND_NODE_MAX_BUFFER_BYTES")]
    pub max_buffer_bytes: Option<NonZeroUsize>,
    /// Memory limit for all caches together [default: a sixth of a container's memory]
    #[arg(long, value_name = "BYTES", env = "KRAKEND_NODE_MAX_CACHE_BYTES")]
    pub max_cache_bytes: Option<NonZeroUsize>,
    /// Timeout in seconds for a client that stops reading its response or sending its request body [default: 60]
    #[arg(long, value_name = "SECONDS", env = "KRAKEND_NODE_SEND_TIMEOUT_S")]
    pub send_timeout_s: Option<NonZeroU32>,
    /// Seconds for which a backend's last known addresses are used while DNS is down [default: 86400]
    #[arg(long, value_name = "SECONDS", env = "KRAKEND_NODE_DNS_MAX_STALE_S")]
    pub dns_max_stale_s: Option<u32>,
}

impl LimitSettings {
    /// Raises the process's limit of open files, installs the limits on threads, buffers and DNS,
    /// and returns the connection limits for the public port.
    pub fn install(&self) -> ConnectionLimits {
        if let Some(threads) = self.threads {
            if threads > MAX_THREADS {
                tracing::warn!("threads is lowered to its maximum of {MAX_THREADS}");
            }
            krakend_gateway::set_thread_count(threads.min(MAX_THREADS));
        }
        let memory_bytes = krakend_allocator::memory_limit_bytes();
        self.buffers(memory_bytes.and_then(|bytes| bytes.try_into().ok()))
            .install();
        if let Some(seconds) = self.dns_max_stale_s {
            krakend_gateway::set_dns_max_stale(Duration::from_secs(seconds.into()));
        }
        raise_open_file_limit();
        let max_files = max_open_files();
        krakend_gateway::set_max_sockets(
            max_files.saturating_sub(RESERVED_FILES).max(max_files / 2),
        );
        let limits = self.connections(max_files);
        if self
            .max_connections
            .is_some_and(|it| it.get() > limits.max_connections)
        {
            tracing::warn!(
                "max_connections is lowered to {}, because this process may open only {max_files} files; raise its hard limit (LimitNOFILE, ulimit -Hn)",
                limits.max_connections
            );
        }
        limits
    }

    /// By default, buffers get at most a third of a container's memory, and caches a sixth. The
    /// allocator and the connections need the other half.
    fn buffers(&self, memory_bytes: Option<usize>) -> BufferLimits {
        let default = BufferLimits::DEFAULT;
        let available = memory_bytes.map_or(usize::MAX, |it| it / 3);
        let for_caches = memory_bytes.map_or(default.max_cache_bytes, |bytes| bytes / 6);
        BufferLimits {
            max_cache_bytes: self.max_cache_bytes.map_or(for_caches, NonZeroUsize::get),
            max_body_bytes: self
                .max_body_bytes
                .map_or(default.max_body_bytes, NonZeroUsize::get),
            max_buffer_bytes: self
                .max_buffer_bytes
                .map_or(default.max_buffer_bytes.min(available), NonZeroUsize::get),
        }
    }

    /// Fits the connection limit to `max_files`. Each client needs a second file descriptor for its backend, and without a free
    /// descriptor not even a health check is accepted.
    fn connections(&self, max_files: usize) -> ConnectionLimits {
        let default = ConnectionLimits::DEFAULT;
        let send_timeout = self
            .send_timeout_s
            .map(|it| Duration::from_secs(it.get().into()));
        let requested = ConnectionLimits {
            max_connections: self
                .max_connections
                .map_or(default.max_connections, NonZeroUsize::get),
            send_timeout: send_timeout.unwrap_or(default.send_timeout),
        };
        let excess = requested.max_excess_connections().min(max_files / 8);
        let available = max_files.saturating_sub(RESERVED_FILES + excess) / 2;
        ConnectionLimits {
            max_connections: requested.max_connections.min(available.max(1)),
            ..requested
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_files_for_backends_and_for_rejections() {
        let settings = LimitSettings::default();
        assert_eq!(settings.connections(1 << 20), ConnectionLimits::DEFAULT);
        for max_files in [1_024, 4_096, 20_000] {
            let limits = settings.connections(max_files);
            let needed = 2 * limits.max_connections + limits.max_excess_connections();
            assert!((max_files / 2..=max_files - RESERVED_FILES).contains(&needed));
        }
    }

    #[test]
    fn buffers_fit_into_a_small_container_unless_the_operator_says_otherwise() {
        let mut settings = LimitSettings::default();
        assert_eq!(settings.buffers(None), BufferLimits::DEFAULT);
        assert_eq!(
            settings.buffers(Some(300 << 20)).max_buffer_bytes,
            100 << 20
        );
        assert_eq!(settings.buffers(Some(300 << 20)).max_cache_bytes, 50 << 20);
        settings.max_buffer_bytes = NonZeroUsize::new(200 << 20);
        assert_eq!(
            settings.buffers(Some(300 << 20)).max_buffer_bytes,
            200 << 20
        );
    }
}
