//! The rest of a server that has nothing to do. Its loops then wake together and rarely, because login nodes kill
//! processes that have used a few minutes of CPU time.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::sync::watch;

/// A process has one server.
static IS_RESTING: LazyLock<watch::Sender<bool>> = LazyLock::new(|| watch::Sender::new(false));

/// Says whether the server rests, and lets each loop take a turn.
pub fn announce(is_resting: bool) {
    IS_RESTING.send_replace(is_resting);
}

pub fn is_resting() -> bool {
    *IS_RESTING.borrow()
}

/// Waits between 2 turns of a loop: for the interval, or during a rest until the next announcement.
pub async fn pause(interval: Duration) {
    let mut announcements = IS_RESTING.subscribe();
    if *announcements.borrow_and_update() {
        // The sender is never dropped.
        let _ = announcements.changed().await;
    } else {
        tokio::time::sleep(interval).await;
    }
}
