//! Namespaces, mounts and child processes. All of them belong to this process, so the kernel removes them when it
//! ends, in whatever way. The machine's own network and mounts are never changed.

use std::ffi::{CString, OsStr};
use std::fs::File;
use std::io::{self, Write};
use std::os::fd::FromRawFd;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use nix::sched::{CloneFlags, unshare};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::ptrace;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::{Pid, getegid, geteuid};

use crate::Error;

/// Size of a disk that can be filled. It takes this much memory while it is full.
const DISK_MEBIBYTES: usize = 256;
/// Size of the `virtio_net_hdr` before each frame of a packet socket.
pub const OFFLOAD_HEADER_BYTES: usize = 10;
/// The option of packet(7) that asks for this header.
const PACKET_VNET_HDR: libc::c_int = 15;

/// Proof that this process has a private mount namespace, and may create further namespaces.
#[derive(Clone, Copy)]
pub struct PrivateNamespace(());

impl PrivateNamespace {
    /// Must be called before the first thread is started. `None` where namespaces are forbidden.
    pub fn enter() -> Option<Self> {
        if unshare(CloneFlags::CLONE_NEWNS).is_err() {
            // A user namespace cannot be left, so a child tries first whether it is of any use.
            execute(program("unshare").args(["--map-root-user", "--mount", "true"])).ok()?;
            become_root().ok()?;
        }
        execute(program("mount").args(["--make-rprivate", "/"])).ok().map(|()| Self(()))
    }
}

/// A small file system in memory.
pub struct TmpfsDisk(PathBuf);

impl TmpfsDisk {
    pub fn mount(_: PrivateNamespace, directory: PathBuf) -> Result<Self, Error> {
        let size = format!("size={DISK_MEBIBYTES}m");
        execute(program("mount").args(["--no-mtab", "-t", "tmpfs", "-o", &size, "none"]).arg(&directory))?;
        Ok(Self(directory))
    }

    pub fn fill(&self) -> io::Result<()> {
        let (mut filler, mebibyte) = (File::create(self.0.join("filler"))?, vec![0; 1 << 20]);
        match (0..DISK_MEBIBYTES).try_for_each(|_| filler.write_all(&mebibyte)) {
            Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(()),
            result => result,
        }
    }

    pub fn free(&self) -> io::Result<()> {
        File::create(self.0.join("filler")).map(drop)
    }
}

impl Drop for TmpfsDisk {
    fn drop(&mut self) {
        // After an error, the mount still ends with this process.
        let _ = execute(program("umount").args(["--no-mtab", "--lazy"]).arg(&self.0));
    }
}

/// A child process that is killed when this is dropped.
pub struct ChildGuard(pub std::process::Child);

impl ChildGuard {
    pub fn signal(&mut self, signal: Signal) {
        if let Ok(None) = self.0.try_wait() {
            // The child is not waited for yet, so the id is still its own. An error means that it has ended.
            let _ = kill(Pid::from_raw(self.0.id().cast_signed()), signal);
        }
    }

    /// Stops the oldest thread of this name. Threads that it has started inherit the name.
    pub fn stop_thread(&self, name: &str) -> Result<StoppedThread, Error> {
        let mut tasks = std::fs::read_dir(format!("/proc/{}/task", self.0.id()))?.flatten();
        let task =
            tasks.find(|task| std::fs::read_to_string(task.path().join("comm")).is_ok_and(|it| it.trim() == name));
        let thread = task.ok_or(format!("no thread is called {name}"))?.file_name().to_string_lossy().parse()?;
        let thread = Pid::from_raw(thread);
        ptrace::seize(thread, ptrace::Options::empty()).map_err(|error| format!("hang needs ptrace: {error}"))?;
        let stopped = StoppedThread(thread);
        ptrace::interrupt(thread)?;
        stopped.wait();
        Ok(stopped)
    }
}

impl Drop for ChildGuard {
    fn drop(&mut self) {
        self.signal(Signal::SIGKILL);
        // An error means that the child was waited for already.
        let _ = self.0.wait();
    }
}

/// A thread of a child that stands still until this is dropped.
pub struct StoppedThread(Pid);

impl StoppedThread {
    fn wait(&self) {
        // An error means that the thread is gone.
        let _ = waitpid(self.0, Some(WaitPidFlag::__WALL));
    }
}

impl Drop for StoppedThread {
    fn drop(&mut self) {
        // A thread that has died meanwhile stays until its tracer has waited for it.
        if ptrace::detach(self.0, None).is_err() {
            self.wait();
        }
    }
}

/// A command that dies with the calling thread, and sees neither Ctrl-C nor the user's configuration.
pub fn program(name: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(name);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("MERIDIAN_")) {
        // A run tests the event loop that its environment names.
        if name != "MERIDIAN_DATA__EVENT_LOOP" {
            command.env_remove(name);
        }
    }
    command.env("PATH", format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default()));
    command.stdin(Stdio::null()).process_group(0);
    // SAFETY: one system call between fork and exec.
    unsafe { command.pre_exec(|| Ok(set_pdeathsig(Signal::SIGKILL)?)) };
    command
}

/// Runs a short command to its end.
pub fn execute(command: &mut Command) -> Result<(), Error> {
    let output = command.output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim()).into())
}

/// A socket that reads and writes the Ethernet frames of an interface, and never blocks.
///
/// Virtual links neither cut large frames nor compute checksums. A header before each frame says what is left to do.
pub fn packet_socket(interface: &str) -> io::Result<File> {
    let (name, is_on) = (CString::new(interface)?, 1 as libc::c_int);
    // SAFETY: each pointer is to a local value of the given size. The new descriptor has no other owner.
    unsafe {
        let socket = libc::socket(libc::AF_PACKET, libc::SOCK_RAW | libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC, 0);
        checked(socket.min(0))?;
        let file = File::from_raw_fd(socket);
        let (option, option_bytes) = ((&raw const is_on).cast(), size_of_val(&is_on) as libc::socklen_t);
        checked(libc::setsockopt(socket, libc::SOL_PACKET, PACKET_VNET_HDR, option, option_bytes))?;
        let address = libc::sockaddr_ll {
            sll_family: libc::AF_PACKET as u16,
            sll_protocol: (libc::ETH_P_IP as u16).to_be(),
            sll_ifindex: libc::if_nametoindex(name.as_ptr()).cast_signed(),
            ..std::mem::zeroed()
        };
        checked(libc::bind(socket, (&raw const address).cast(), size_of_val(&address) as libc::socklen_t))?;
        Ok(file)
    }
}

/// Enters a user namespace in which the calling user is root.
fn become_root() -> io::Result<()> {
    let (user, group) = (geteuid(), getegid());
    unshare(CloneFlags::CLONE_NEWUSER | CloneFlags::CLONE_NEWNS)?;
    std::fs::write("/proc/self/setgroups", "deny")?;
    std::fs::write("/proc/self/uid_map", format!("0 {user} 1"))?;
    std::fs::write("/proc/self/gid_map", format!("0 {group} 1"))
}

fn checked(code: libc::c_int) -> io::Result<()> {
    if code == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
