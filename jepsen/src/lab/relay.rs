//! A port of the bridge that holds Ethernet frames back. It makes links slow on kernels with or without netem.
//!
//! The sender on a slow link knows its receiver by a hardware address that no host has: the receiver's own, with a
//! mark. The relay takes frames for such addresses, and sends them on to the real one when their time has come.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use super::link::{LinkPacer, SlowLinkSpec};
use super::system::{OFFLOAD_HEADER_BYTES, packet_socket};

/// The second byte of a marked hardware address. A host has 0 there.
const MARKER: u8 = 0xfd;
/// Virtual links pass up to 64 KiB of TCP as one frame.
const FRAME_BYTES_MAX: usize = 128 << 10;
/// A link drops frames while it has more than this to send, as the queue of a router does.
const BACKLOG_MAX: Duration = Duration::from_millis(250);

pub type HardwareAddress = [u8; 6];
/// By the addresses of sender and receiver.
type Paces = Mutex<BTreeMap<(HardwareAddress, HardwareAddress), LinkPacer>>;

pub struct FrameRelay {
    paces: Arc<Paces>,
    /// The relay's thread ends when this is dropped.
    _running: oneshot::Sender<()>,
}

impl FrameRelay {
    /// The relay gets a thread of its own. The lab's thread blocks on programs and files, and would stall all links.
    pub fn start(interface: &str) -> io::Result<Self> {
        let file = packet_socket(interface)?;
        let paces = Arc::<Paces>::default();
        let (_running, dropped) = oneshot::channel();
        let relay = Self { paces: Arc::clone(&paces), _running };

        std::thread::Builder::new().name("relay".to_owned()).spawn(move || {
            let runtime = Builder::new_current_thread().enable_all().build().expect("the relay gets a runtime");
            runtime.block_on(async {
                // SAFETY: the file owns its descriptor, and is never replaced.
                let socket = unsafe { AsyncFd::register(file) }.expect("a packet socket can be polled");
                tokio::select! {
                    () = run(socket, paces) => {}
                    _ = dropped => {}
                }
            });
        })?;
        Ok(relay)
    }

    /// Returns the address to which the sender must send.
    pub fn slow_down(
        &self,
        sender: HardwareAddress,
        receiver: HardwareAddress,
        slowness: SlowLinkSpec,
    ) -> HardwareAddress {
        self.paces.lock().insert((sender, receiver), LinkPacer::new(slowness));
        with_marker(receiver, MARKER)
    }
}

async fn run(socket: AsyncFd<File>, paces: Arc<Paces>) {
    let mut buffer = vec![0; FRAME_BYTES_MAX];
    // Frames with the time of their arrival, and a number that keeps their order.
    let mut held = BTreeSet::<(Instant, u64, Vec<u8>)>::new();
    for number in 0.. {
        let next = held.first().map(|(arrival, ..)| *arrival);
        tokio::select! {
            Ok(length) = socket.async_io(Interest::READABLE, |mut file| file.read(&mut buffer)) => {
                let frame = &mut buffer[..length];
                held.extend(redirect(frame, &paces).map(|arrival| (arrival, number, frame.to_vec())));
            }
            () = sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {
                // A frame that the kernel refuses is a lost packet, which TCP sends again.
                let _ = held.pop_first().map(|(_, _, frame)| socket.get_ref().write(&frame));
            }
            else => {}
        }
    }
}

/// Addresses a frame to its real receiver, and returns the time of its arrival. `None` drops the frame.
fn redirect(frame: &mut [u8], paces: &Paces) -> Option<Instant> {
    let bytes = frame.len();
    let ([target, source, ..], _) = frame.get_mut(OFFLOAD_HEADER_BYTES..)?.as_chunks_mut::<6>() else { return None };
    let (receiver, mut paces) = (with_marker(*target, 0), paces.lock());
    let pace =
        paces.get_mut(&(*source, receiver)).filter(|pace| target[1] == MARKER && pace.backlog() < BACKLOG_MAX)?;
    // The bridge learns ports from sources. With the sender's address, the relay would get all the sender's frames.
    (*source, *target) = (*target, receiver);
    Some(pace.send(bytes))
}

fn with_marker(mut address: HardwareAddress, mark: u8) -> HardwareAddress {
    address[1] = mark;
    address
}
