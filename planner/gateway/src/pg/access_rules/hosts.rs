//! Asks the operating system for the host name of a client, and for the addresses of this machine.

use std::ffi::CStr;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::ptr::null_mut;

use socket2::SockAddr;
use tokio::sync::OnceCell;
use tokio::task::spawn_blocking;

/// The host name of one connection. It is looked up once, and only if a rule needs it.
#[derive(Debug, Default)]
pub struct HostName {
    name: OnceCell<Option<String>>,
    is_confirmed: OnceCell<bool>,
}

impl HostName {
    /// Whether the address has this name, or one with this suffix if the pattern starts with a dot.
    pub(super) async fn matches(&self, address: IpAddr, pattern: &str) -> io::Result<bool> {
        let name = self.name.get_or_try_init(|| blocking(move || name_of(address))).await?;
        let fits = |name: &&String| if pattern.starts_with('.') { name.ends_with(pattern) } else { *name == pattern };
        let Some(name) = name.as_ref().filter(fits).cloned() else { return Ok(false) };
        // The owner of an address can give it any name, so the name must lead back to the address.
        let leads_back = move || Ok((name, 0).to_socket_addrs()?.any(|found| found.ip().to_canonical() == address));
        self.is_confirmed.get_or_try_init(|| blocking(leads_back)).await.copied()
    }
}

async fn blocking<T: Send + 'static>(lookup: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    spawn_blocking(lookup).await?
}

/// The name in lower case; `None` if the address has none.
fn name_of(address: IpAddr) -> io::Result<Option<String>> {
    let (socket, mut name) = (SockAddr::from(SocketAddr::new(address, 0)), [0_u8; libc::NI_MAXHOST as usize]);
    let (source, target) = (socket.as_ptr().cast(), name.as_mut_ptr().cast());
    // SAFETY: both pointers are valid for the lengths beside them, and no service is asked for.
    match unsafe { libc::getnameinfo(source, socket.len(), target, libc::NI_MAXHOST, null_mut(), 0, libc::NI_NAMEREQD) }
    {
        0 => Ok(CStr::from_bytes_until_nul(&name).ok().map(|name| name.to_string_lossy().to_ascii_lowercase())),
        libc::EAI_NONAME => Ok(None),
        code => Err(io::Error::other(format!("the lookup of its host name failed with code {code}"))),
    }
}

/// The addresses of all network interfaces, each with its mask.
pub(super) fn interfaces() -> io::Result<Vec<(IpAddr, Option<IpAddr>)>> {
    let mut first = null_mut();
    // SAFETY: the call only writes the pointer.
    if unsafe { libc::getifaddrs(&raw mut first) } != 0 {
        return Err(io::Error::last_os_error());
    }
    let (mut found, mut next) = (Vec::new(), first);
    // SAFETY: the entries and their addresses are valid until the list is freed, which happens once and last.
    unsafe {
        while let Some(entry) = next.as_ref() {
            found.extend(ip_of(entry.ifa_addr).map(|address| (address, ip_of(entry.ifa_netmask))));
            next = entry.ifa_next;
        }
        libc::freeifaddrs(first);
    }
    Ok(found)
}

/// # Safety
/// `socket` is null, or points to a whole address of its family.
unsafe fn ip_of(socket: *const libc::sockaddr) -> Option<IpAddr> {
    // SAFETY: the family tells the type behind the pointer.
    unsafe {
        match i32::from(socket.as_ref()?.sa_family) {
            libc::AF_INET => {
                Some(socket.cast::<libc::sockaddr_in>().read_unaligned().sin_addr.s_addr.to_ne_bytes().into())
            }
            libc::AF_INET6 => Some(socket.cast::<libc::sockaddr_in6>().read_unaligned().sin6_addr.s6_addr.into()),
            _ => None,
        }
    }
}
