//! Both networks make a link as slow as they are told, damage nothing, and heal it.

use std::fs::File;
use std::net::Ipv4Addr;
use std::time::Duration;

use nix::sched::{CloneFlags, setns};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{Instant, timeout};

use super::link::{LinkCondition, LinkPacer, SlowLinkSpec};
use super::system::{execute, program};
use super::{CLUSTER_PORT, NetworkBridge, PATIENCE, PrivateNamespace, ProxyNetwork};

const DELAY: Duration = Duration::from_millis(300);
const SLOW: SlowLinkSpec = SlowLinkSpec { delay: DELAY, jitter: Duration::ZERO, bytes_per_second: 100_000 };

#[test]
fn jitter_varies_the_delay_within_its_limit() {
    let delay = |bytes_per_second| {
        let before = Instant::now();
        let arrival = LinkPacer::new(SlowLinkSpec { jitter: DELAY, bytes_per_second, ..SLOW }).send(0);
        assert!((before + DELAY..=Instant::now() + 2 * DELAY).contains(&arrival));
        arrival - Instant::now()
    };
    let delays: Vec<_> = (1..50).map(delay).collect();
    assert!(*delays.iter().max().unwrap() - *delays.iter().min().unwrap() > DELAY / 2);
}

#[tokio::test]
async fn proxies_slow_a_link() {
    let mut proxies = ProxyNetwork::default();
    let address = proxies.add_host(CLUSTER_PORT).await.unwrap();
    let listener = TcpListener::bind((address.ip(), CLUSTER_PORT)).await.unwrap();
    proxies.set_process_id(1, std::process::id());
    let sender = TcpStream::connect(address).await.unwrap();
    check_link(sender, listener.accept().await.unwrap().0, |link| proxies.set_link(1, 0, link)).await;
}

#[tokio::test]
#[ignore = "second suite: needs network namespaces"]
async fn the_bridge_slows_a_link() {
    let Some(isolation) = PrivateNamespace::enter() else {
        // A process with threads cannot enter a user namespace, so the test starts again within one.
        assert!(std::env::var_os("IS_MAPPED").is_none(), "namespaces are forbidden");
        let mut again = program("unshare");
        again
            .arg("--map-root-user")
            .arg(std::env::current_exe().unwrap())
            .args(["--ignored", "the_bridge_slows_a_link"]);
        return execute(again.env("IS_MAPPED", "1")).unwrap();
    };
    let mut bridge = NetworkBridge::create(isolation).unwrap();
    let addresses: [Ipv4Addr; 2] = std::array::from_fn(|_| bridge.add_host().unwrap());
    let [listener, sender] = [0, 1].map(|host| socket_in(File::open(bridge.namespace(host)).unwrap()));
    listener.bind((addresses[0], CLUSTER_PORT).into()).unwrap();
    let listener = listener.listen(1).unwrap();
    let sender = sender.connect(listener.local_addr().unwrap()).await.unwrap();
    check_link(sender, listener.accept().await.unwrap().0, |link| bridge.set_link(1, 0, link).unwrap()).await;
}

async fn check_link(mut sender: TcpStream, mut receiver: TcpStream, mut set_link: impl FnMut(LinkCondition)) {
    set_link(LinkCondition::Slow(SLOW));
    assert!(transfer(&mut sender, &mut receiver, 1).await >= DELAY);
    assert!(transfer(&mut sender, &mut receiver, 200_000).await >= DELAY + Duration::from_secs(2));
    set_link(LinkCondition::Slow(SlowLinkSpec { delay: 2 * PATIENCE, ..SLOW }));
    set_link(LinkCondition::Whole);
    transfer(&mut sender, &mut receiver, 200_000).await;
}

async fn transfer(sender: &mut TcpStream, receiver: &mut TcpStream, bytes: usize) -> Duration {
    let sent: Vec<u8> = (0..bytes).map(|place| (place % 251) as u8).collect();
    let (mut received, started) = (vec![1; bytes], Instant::now());
    let both = async { tokio::try_join!(sender.write_all(&sent), receiver.read_exact(&mut received)) };
    timeout(PATIENCE, both).await.unwrap().unwrap();
    assert!(sent == received);
    started.elapsed()
}

fn socket_in(namespace: File) -> TcpSocket {
    let open = move || {
        // Only this thread moves.
        setns(&namespace, CloneFlags::CLONE_NEWNET).unwrap();
        TcpSocket::new_v4().unwrap()
    };
    std::thread::spawn(open).join().unwrap()
}
