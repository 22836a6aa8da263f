//! A network namespace for each node, joined by a bridge in a new namespace of this process.
//!
//! A link is cut by giving the sender a wrong hardware address for the receiver. Its packets then vanish without an
//! answer, in that direction only, and no packet filter is needed. A slow link leads through the relay in the same way.

use std::ffi::OsStr;
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::sched::{CloneFlags, unshare};

use super::link::LinkCondition;
use super::relay::{FrameRelay, HardwareAddress};
use super::system::{ChildGuard, PrivateNamespace, execute, program};
use crate::Error;

pub const SUBNET: &str = "10.77.0.0/16";
const CLIENTS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);
const NOWHERE: HardwareAddress = [2, 0xff, 0, 0, 0, 0];

pub struct NetworkBridge {
    /// For each node, an idle process that keeps its namespace over restarts.
    holders: Vec<ChildGuard>,
    /// Started for the first slow link.
    relay: Option<FrameRelay>,
}

impl NetworkBridge {
    /// Whether the tools are installed and the kernel has bridges and virtual links.
    pub fn is_available(_: PrivateNamespace) -> bool {
        let trial = "nsenter --version && ip link add name switch type bridge && ip link add type veth";
        execute(program("unshare").args(["--net", "sh", "-c", trial])).is_ok()
    }

    /// Moves the calling thread, and all that it starts afterwards, into a new network.
    pub fn create(_: PrivateNamespace) -> Result<Self, Error> {
        unshare(CloneFlags::CLONE_NEWNET)?;
        // Without an address of its own, a bridge changes it when a port is added.
        ip(program("ip"), "link add name switch address 02:fe:00:00:00:00 up type bridge")?;
        ip(program("ip"), &format!("address add {CLIENTS}/16 dev switch"))?;
        Ok(Self { holders: Vec::new(), relay: None })
    }

    pub fn add_host(&mut self) -> Result<Ipv4Addr, Error> {
        let mut sleep = program("sleep");
        // SAFETY: one system call between fork and exec.
        unsafe { sleep.arg("infinity").pre_exec(|| Ok(unshare(CloneFlags::CLONE_NEWNET)?)) };
        let (host, holder) = (self.holders.len(), ChildGuard(sleep.spawn()?));
        let peer = format!("name eth0 address {} netns {}", spell(hardware_address(host)), holder.0.id());
        self.holders.push(holder);
        ip(program("ip"), &format!("link add name port{host} master switch up type veth peer {peer}"))?;
        for words in [&format!("address add {}/16 dev eth0", address(host)), "link set eth0 up", "link set lo up"] {
            ip(self.program(host, "ip"), words)?;
        }
        Ok(address(host))
    }

    /// A command that runs on a host.
    pub fn program(&self, host: usize, name: impl AsRef<OsStr>) -> Command {
        let mut command = program("nsenter");
        command.args([&format!("--net={}", self.namespace(host)), "--"]).arg(name);
        command
    }

    /// The path of a host's network namespace.
    pub fn namespace(&self, host: usize) -> String {
        format!("/proc/{}/ns/net", self.holders[host].0.id())
    }

    pub fn set_link(&mut self, sender: usize, receiver: usize, link: LinkCondition) -> Result<(), Error> {
        let hardware = spell(match link {
            LinkCondition::Whole => hardware_address(receiver),
            LinkCondition::Cut => NOWHERE,
            LinkCondition::Slow(slowness) => {
                self.relay()?.slow_down(hardware_address(sender), hardware_address(receiver), slowness)
            }
        });
        let words = format!("neighbour replace {} lladdr {hardware} dev eth0 nud permanent", address(receiver));
        ip(self.program(sender, "ip"), &words)
    }

    fn relay(&mut self) -> Result<&FrameRelay, Error> {
        let relay = match self.relay.take() {
            Some(relay) => relay,
            None => {
                ip(program("ip"), "link add name relayport master switch up type veth peer name relay")?;
                // Without `arp off`, this port would answer for the clients' address, which is in its namespace.
                ip(program("ip"), "link set relay arp off up")?;
                FrameRelay::start("relay")
                    .map_err(|error| format!("slow-link needs packet sockets, or --proxy: {error}"))?
            }
        };
        Ok(self.relay.insert(relay))
    }
}

fn address(host: usize) -> Ipv4Addr {
    Ipv4Addr::from_bits(CLIENTS.to_bits() + 10 + host as u32)
}

fn hardware_address(host: usize) -> HardwareAddress {
    [2, 0, 0, 0, (host / 256) as u8, host as u8]
}

fn spell(address: HardwareAddress) -> String {
    address.map(|byte| format!("{byte:02x}")).join(":")
}

fn ip(mut command: Command, words: &str) -> Result<(), Error> {
    execute(command.args(words.split(' ')))
}
