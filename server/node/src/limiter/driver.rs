//! Moves the limiter's packets. It has a socket and a thread of its own, so that neither gossip nor other nodes' requests wait
//! behind this node's traffic.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use krakend_gateway::SharedLimiter;
use krakend_limiter::{
    MAX_SEALED_BYTES, MILLISECOND, Member, MemberId, Micros, PacketAuthenticator, Transmit,
};
use tokio::net::UdpSocket;
use tokio::sync::watch;

/// Requests wait for the engine's lock while it handles this many packets.
const MAX_BATCH: usize = 64;
/// A flood of packets delays the timers by at most this long.
const MAX_TIMER_DELAY: Micros = 20 * MILLISECOND;
/// Holds a burst of requests from a large fleet. The kernel may grant less.
const RECEIVE_BUFFER_BYTES: usize = 4 << 20;

/// The fleet as the driver needs to know it.
#[derive(Clone, Default, PartialEq)]
pub struct FleetView {
    /// This node's id and the fleet's seed, once both are known.
    pub identity: Option<(MemberId, [u8; 16])>,
    pub secrets: Vec<[u8; 32]>,
    pub members: Arc<[Member]>,
}

struct LimiterDriver {
    limiter: Arc<SharedLimiter>,
    identity: Option<(MemberId, [u8; 16])>,
    authenticator: PacketAuthenticator,
}

/// The limiter has the current view when this returns. The thread ends when the sender of `view` is dropped.
pub fn spawn(
    socket: std::net::UdpSocket,
    limiter: Arc<SharedLimiter>,
    mut view: watch::Receiver<FleetView>,
) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    rustix::net::sockopt::set_socket_recv_buffer_size(&socket, RECEIVE_BUFFER_BYTES)?;
    let mut driver = LimiterDriver {
        limiter,
        identity: None,
        authenticator: PacketAuthenticator::new(MemberId(0), 0),
    };
    driver.set_view(&view.borrow_and_update());
    let running = move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        runtime.block_on(async {
            let socket = UdpSocket::from_std(socket)?;
            // `try_send_to` fails until Tokio knows that the socket is writable, which would lose the report of the start.
            socket.writable().await?;
            driver.run(socket, view).await;
            io::Result::Ok(())
        })
    };
    let logging = move || {
        running().inspect_err(|error| tracing::error!("this node limits by itself: {error}"))
    };
    std::thread::Builder::new()
        .name("limiter".into())
        .spawn(logging)
        .map(drop)
}

impl LimiterDriver {
    async fn run(mut self, socket: UdpSocket, mut view: watch::Receiver<FleetView>) {
        loop {
            let packets = Self::receive(&socket);
            // Timers wait for a backlog, or a stall of this process would look like a failure of its peers.
            let is_drained = packets.len() < MAX_BATCH;
            let mut transmits = Vec::new();
            let opened = packets
                .iter()
                .filter_map(|(from, it)| Some((*from, self.authenticator.open(*from, it)?)));
            let opened: Vec<_> = opened.collect();
            let delay = self.limiter.drive(|engine, now| {
                for (from, packet) in opened {
                    if let Some(member) = packet.replaced {
                        engine.handle_stop(now, member);
                    }
                    if let Some(sender) = packet.restarted {
                        engine.handle_restart(now, sender);
                    }
                    engine.handle_packet(now, from, packet.payload);
                }
                if is_drained || now > engine.next_timeout() + MAX_TIMER_DELAY {
                    engine.handle_timeout(now);
                }
                transmits.extend(engine.transmits());
            });
            transmits.into_iter().for_each(|it| self.send(&socket, &it));
            tokio::select! {
                changed = view.changed() => match changed {
                    Ok(()) => self.set_view(&view.borrow_and_update()),
                    Err(_) => return,
                },
                _ = socket.readable() => {}
                () = self.limiter.wait_for_work() => {}
                () = tokio::time::sleep(delay) => {}
            }
        }
    }

    fn set_view(&mut self, view: &FleetView) {
        let Some((id, seed)) = view.identity else {
            return;
        };
        let is_new = self.identity.replace((id, seed)) != view.identity;
        if is_new {
            self.limiter.join(id, seed);
            self.authenticator = PacketAuthenticator::new(id, rand::random());
        }
        self.authenticator.set_keys(&view.secrets, &seed);
        self.authenticator.set_members(&view.members);
        self.limiter.drive(|engine, now| {
            engine.set_members(now, view.members.clone());
            if is_new {
                engine.announce_start(now);
            }
        });
    }

    fn receive(socket: &UdpSocket) -> Vec<(SocketAddr, Vec<u8>)> {
        let mut buffer = [0; MAX_SEALED_BYTES];
        let packets = std::iter::from_fn(|| {
            let (length, from) = socket.try_recv_from(&mut buffer).ok()?;
            let from = SocketAddr::new(from.ip().to_canonical(), from.port());
            Some((from, buffer[..length].to_vec()))
        });
        packets.take(MAX_BATCH).collect()
    }

    /// A packet that cannot be sent counts as lost.
    fn send(&mut self, socket: &UdpSocket, transmit: &Transmit) {
        if let Some(packet) = self.authenticator.seal(transmit.to, &transmit.packet)
            && let Err(error) = socket.try_send_to(&packet, transmit.to)
        {
            tracing::trace!("cannot send to the limiter at {}: {error}", transmit.to);
        }
    }
}

#[cfg(test)]
mod tests {
    use krakend_limiter::{LimiterConfig, LimiterEngine};

    use super::*;

    #[test]
    fn the_first_packet_reports_the_start() {
        let [own, peer] = [(); 2].map(|()| std::net::UdpSocket::bind("127.0.0.1:0").unwrap());
        let listed = Member {
            id: MemberId(2),
            address: peer.local_addr().unwrap(),
            is_alive: true,
        };
        let view = FleetView {
            identity: Some((MemberId(1), [0; 16])),
            secrets: vec![[1; 32]],
            members: Arc::new([listed]),
        };
        let mut authenticator = PacketAuthenticator::new(listed.id, 0);
        authenticator.set_keys(&view.secrets, &[0; 16]);
        let mut engine = LimiterEngine::new(listed.id, LimiterConfig::default());
        engine.set_members(0, view.members.clone());
        let view = watch::Sender::new(view);
        spawn(own, Arc::default(), view.subscribe()).unwrap();

        let mut buffer = [0; MAX_SEALED_BYTES];
        let (length, from) = peer.recv_from(&mut buffer).unwrap();
        let packet = authenticator.open(from, &buffer[..length]).unwrap();
        engine.handle_packet(0, from, packet.payload);
        assert!(engine.has_peers());
    }
}
