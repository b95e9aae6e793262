//! A terminal with a live view. It gets its earlier state back when the view ends, also by a signal or a panic.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use grey_client::system::{InputMode, window_size};
use tokio::sync::mpsc;

use super::screen::Size;

/// Switch to the alternate screen and hide the cursor; and back.
const ENTER: &str = "\u{1b}[?1049h\u{1b}[?25l";
const LEAVE: &str = "\u{1b}[?25h\u{1b}[?1049l";
/// Move to the upper left; clear the rest of a line; clear the rest of the screen.
const HOME: &str = "\u{1b}[H";
const REST_OF_LINE: &str = "\u{1b}[K";
const REST_OF_SCREEN: &str = "\u{1b}[J";
/// Assumed size of a terminal that reports none.
const DEFAULT_SIZE: Size = Size { columns: 80, lines: 24 };
/// Ctrl-C and Ctrl-D as bytes: in this mode they are keys like others.
const INTERRUPT: u8 = 3;
const END_OF_INPUT: u8 = 4;

fn write(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(text.as_bytes())?;
    stdout.flush()
}

/// The terminal's earlier state.
struct Before {
    /// Settings of the input; `None` if the input is no terminal.
    input: Option<InputMode>,
    is_back: AtomicBool,
}

impl Before {
    /// Restores the terminal once: a second time would move the cursor over later output. Ignores errors,
    /// because nobody could read them.
    fn restore(&self) {
        if self.is_back.swap(true, Ordering::Relaxed) {
            return;
        }
        drop(write(LEAVE));
        if let Some(input) = &self.input {
            drop(input.restore());
        }
    }
}

/// The terminal while it shows a view.
pub struct Terminal {
    before: Arc<Before>,
}

impl Terminal {
    pub fn enter() -> io::Result<Terminal> {
        let input = InputMode::current()?;
        let before = Arc::new(Before { input, is_back: AtomicBool::new(false) });
        // Restore the screen before the panic's message, so that the message can be read.
        let (tell, at_a_panic) = (std::panic::take_hook(), before.clone());
        std::panic::set_hook(Box::new(move |info| {
            at_a_panic.restore();
            tell(info);
        }));
        // From here on, `drop` restores the terminal, also after an error.
        let terminal = Terminal { before };
        if let Some(input) = &terminal.before.input {
            input.pass_keys()?;
        }
        write(ENTER)?;
        Ok(terminal)
    }

    pub fn size(&self) -> Size {
        window_size(io::stdout()).map_or(DEFAULT_SIZE, |(columns, lines)| Size { columns, lines })
    }

    /// Replaces the text on the screen.
    pub fn show(&self, text: &str) -> io::Result<()> {
        // A line feed behind the last line would move the first one out.
        let lines: Vec<String> = text.lines().map(|line| format!("{line}{REST_OF_LINE}")).collect();
        write(&format!("{HOME}{}{REST_OF_SCREEN}", lines.join("\r\n")))
    }

    /// Keys that are typed from here on.
    pub fn keys(&self) -> Keys {
        let (sender, typed) = mpsc::channel(16);
        if self.before.input.is_some() {
            // The thread waits for keys until the process ends.
            std::thread::spawn(move || {
                for byte in io::stdin().lock().bytes() {
                    let Ok(byte) = byte else { return };
                    if sender.blocking_send(byte).is_err() {
                        return;
                    }
                }
            });
        }
        Keys(typed)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.before.restore();
    }
}

pub struct Keys(mpsc::Receiver<u8>);

impl Keys {
    /// Returns when a key ends the view. Never returns if the input is no terminal.
    pub async fn end(&mut self) {
        loop {
            match self.0.recv().await {
                Some(b'q' | b'Q' | INTERRUPT | END_OF_INPUT) => return,
                Some(_) => {}
                None => std::future::pending().await,
            }
        }
    }
}
