//! LISTEN and NOTIFY over all access nodes.
//!
//! A commit appends its notifications to a log in the memory of its access node. A node with listeners follows the
//! logs of all others, so no sender waits for a listener. A listener that may have missed a notification is
//! disconnected.

mod log;
mod feeds;
mod listeners;
mod broker;
mod pending;
mod session;

pub use meridian_proto::wire::Notification;

pub use self::broker::NotificationBroker;
pub use self::pending::ListenChange;
pub use self::session::SessionNotifications;
