//! The listening ports of a node. They are bound before anything else: if a port is in use, the start fails without
//! having changed anything.

use std::net::{SocketAddr, TcpListener, ToSocketAddrs};

use super::client_port::{ClientPort, ask_for};
use crate::config::NodeConfig;
use crate::failure::CommandFailure;

pub struct NodeListeners {
    /// Set for access nodes only.
    pub sql: Option<TcpListener>,
    pub grpc: Option<ClientPort>,
    pub cluster: TcpListener,
    pub admin: TcpListener,
}

impl NodeListeners {
    pub fn bind(config: &NodeConfig) -> Result<Self, CommandFailure> {
        let sql = config.role.has_access().then(|| bind("sql.listen", &config.sql_listen)).transpose()?;
        let cluster = bind("cluster.listen", &config.cluster_listen)?;
        let admin = bind("admin.listen", &config.admin_listen)?;
        // The gRPC port comes last, so that its default takes no port that is configured.
        let grpc = sql.as_ref().map(|sql| match &config.grpc_listen {
            Some(address) => bind("grpc.listen", address).map(ClientPort::configured),
            None => ClientPort::by_default(sql).map_err(|error| bind_failure("grpc.listen", "127.0.0.1:0", &error)),
        });
        Ok(Self { grpc: grpc.transpose()?, sql, cluster, admin })
    }
}

/// The address of a bound listener.
pub fn local_address(listener: &TcpListener) -> Result<SocketAddr, CommandFailure> {
    listener
        .local_addr()
        .map_err(|error| CommandFailure::failed(format!("could not read a listener's address: {error}")))
}

fn bind(key: &str, address: &str) -> Result<TcpListener, CommandFailure> {
    let candidates: Vec<SocketAddr> = address
        .to_socket_addrs()
        .map_err(|error| CommandFailure::failed(format!("could not resolve {address} (`{key}`): {error}")))?
        .collect();
    // `bind` sets SO_REUSEADDR, so a restart need not wait for old connections of the previous process.
    let mut bound = TcpListener::bind(candidates.as_slice());
    let is_taken = bound.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::AddrInUse);
    // A gRPC port is not taken over for gRPC: its clients would write to another database unawares.
    if is_taken && key != "grpc.listen" && ask_for(candidates[0].port()).is_ok() {
        bound = TcpListener::bind(candidates.as_slice());
    }
    let listener = bound.map_err(|error| bind_failure(key, address, &error))?;
    listener
        .set_nonblocking(true)
        .map_err(|error| CommandFailure::failed(format!("could not listen on {address} (`{key}`): {error}")))?;
    Ok(listener)
}

fn bind_failure(key: &str, address: &str, error: &std::io::Error) -> CommandFailure {
    let port = address.rsplit(':').next().unwrap_or_default();
    CommandFailure::failed(match error.kind() {
        std::io::ErrorKind::AddrInUse => format!(
            "port {port} is in use by another process: could not listen on {address}; \
             choose another one with --{} or `{key}`",
            key.replace('.', "-")
        ),
        std::io::ErrorKind::AddrNotAvailable => {
            format!("{address} (`{key}`) is no address of this machine")
        }
        std::io::ErrorKind::PermissionDenied => {
            format!("this user may not listen on {address} (`{key}`)")
        }
        _ => format!("could not listen on {address} (`{key}`): {error}"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_in_use_is_named_with_its_key() {
        let first = bind("sql.listen", "127.0.0.1:0").unwrap();
        let address = first.local_addr().unwrap();
        let failure = bind("sql.listen", &address.to_string()).unwrap_err().to_string();
        let port = address.port();
        assert_eq!(
            failure,
            format!(
                "port {port} is in use by another process: could not listen on 127.0.0.1:{port}; \
                 choose another one with --sql-listen or `sql.listen`"
            )
        );
    }
}
