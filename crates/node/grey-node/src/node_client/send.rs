//! Sends messages with a timeout: a side that waits for room in the channel receives nothing meanwhile.

use std::time::Duration;

use tokio::sync::mpsc::Sender;
use tokio::sync::mpsc::error::SendTimeoutError;

/// How long the peer may leave no room for a message.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why a message was not sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NotTaken {
    /// The connection has ended.
    Gone,
    /// The peer accepts no messages, though it may still answer pings.
    Late,
}

/// Sends a message, which needs room in the channel within `SEND_TIMEOUT`.
pub async fn say<T>(channel: &Sender<T>, message: T) -> Result<(), NotTaken> {
    channel.send_timeout(message, SEND_TIMEOUT).await.map_err(|error| match error {
        SendTimeoutError::Closed(_) => NotTaken::Gone,
        SendTimeoutError::Timeout(_) => NotTaken::Late,
    })
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::channel;

    use super::*;

    #[tokio::test]
    async fn send_times_out_when_receiver_takes_nothing() {
        let (sender, mut taken) = channel(1);
        assert_eq!(say(&sender, 1).await, Ok(()));
        let late = tokio::time::timeout(2 * SEND_TIMEOUT, say(&sender, 2)).await;
        assert_eq!(late, Ok(Err(NotTaken::Late)));
        assert_eq!(taken.recv().await, Some(1));
        assert_eq!(say(&sender, 3).await, Ok(()));
        drop(taken);
        assert_eq!(say(&sender, 4).await, Err(NotTaken::Gone));
    }
}
