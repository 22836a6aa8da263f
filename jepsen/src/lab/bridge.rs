//! A network namespace for each node, joined by a bridge in a new namespace of this process.
//!
//! A link is cut by giving the sender a wrong hardware address for the receiver. Its packets then vanish without an
//! answer, in that direction only, and no packet filter is needed.

use std::ffi::OsStr;
use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt;
use std::process::Command;

use super::system::{Child, Isolation, execute, program, unshare};
use crate::Error;

pub const SUBNET: &str = "10.77.0.0/16";
const CLIENTS: Ipv4Addr = Ipv4Addr::new(10, 77, 0, 1);
const NOWHERE: &str = "02:ff:00:00:00:00";

pub struct Bridge {
    /// For each node, an idle process that keeps its namespace over restarts.
    holders: Vec<Child>,
}

impl Bridge {
    /// Whether the tools are installed and the kernel has bridges and virtual links.
    pub fn is_available(_: Isolation) -> bool {
        let trial = "nsenter --version && ip link add name switch type bridge && ip link add type veth";
        execute(program("unshare").args(["--net", "sh", "-c", trial])).is_ok()
    }

    /// Moves the calling thread, and all that it starts afterwards, into a new network.
    pub fn create(_: Isolation) -> Result<Self, Error> {
        unshare(libc::CLONE_NEWNET)?;
        // Without an address of its own, a bridge changes it when a port is added.
        ip(program("ip"), "link add name switch address 02:fe:00:00:00:00 up type bridge")?;
        ip(program("ip"), &format!("address add {CLIENTS}/16 dev switch"))?;
        Ok(Self { holders: Vec::new() })
    }

    pub fn add_host(&mut self) -> Result<Ipv4Addr, Error> {
        let mut sleep = program("sleep");
        // SAFETY: one system call between fork and exec.
        unsafe { sleep.arg("infinity").pre_exec(|| unshare(libc::CLONE_NEWNET)) };
        let (host, holder) = (self.holders.len(), Child(sleep.spawn()?));
        let peer = format!("name eth0 address {} netns {}", hardware_address(host), holder.0.id());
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
        command.args(["--target", &self.holders[host].0.id().to_string(), "--net", "--"]).arg(name);
        command
    }

    pub fn set_link(&self, sender: usize, receiver: usize, is_cut: bool) -> Result<(), Error> {
        let hardware = if is_cut { NOWHERE.to_owned() } else { hardware_address(receiver) };
        let words = format!("neighbour replace {} lladdr {hardware} dev eth0 nud permanent", address(receiver));
        ip(self.program(sender, "ip"), &words)
    }
}

fn address(host: usize) -> Ipv4Addr {
    Ipv4Addr::from_bits(CLIENTS.to_bits() + 10 + host as u32)
}

fn hardware_address(host: usize) -> String {
    format!("02:00:00:00:{:02x}:{:02x}", host / 256, host % 256)
}

fn ip(mut command: Command, words: &str) -> Result<(), Error> {
    execute(command.args(words.split(' ')))
}
