//! Passes notifications to a listening client between its transactions.

use bytes::BufMut;
use meridian_planner_base::notifications::SessionNotifications;

use super::backend::{begin_message, end_message};
use super::failure::ConnectionEnd;
use super::frontend::MessageFrame;
use super::wire::ClientSocket;

/// Size up to which the output is filled. Further notifications stay in the node's queue, which has a limit.
const OUTPUT_BYTES_MAX: usize = 256 << 10;

/// Waits for the client's next message. Meanwhile a client that `is_idle` gets its notifications.
pub async fn next_frame(
    wire: &mut ClientSocket,
    notifications: &SessionNotifications,
    is_idle: bool,
) -> Result<MessageFrame, ConnectionEnd> {
    loop {
        tokio::select! {
            biased;
            frame = wire.next_frame() => return frame,
            () = notifications.arrived(), if is_idle => {}
        }
        wire.flush().await?;
        append(wire, notifications);
    }
}

/// Appends a NotificationResponse for each of the next notifications.
pub fn append(wire: &mut ClientSocket, notifications: &SessionNotifications) {
    let output = wire.output();
    for notification in notifications.take(OUTPUT_BYTES_MAX.saturating_sub(output.len())) {
        let start = begin_message(output, b'A');
        output.put_i32(notification.pid);
        for text in [notification.channel, notification.payload] {
            output.put_slice(text.replace('\0', "").as_bytes());
            output.put_u8(0);
        }
        end_message(output, start);
    }
}
