//! The order to start a program inside of a running attempt, as the worker sends it to the guard.

use rustix::termios::Winsize;

use crate::encoding::{put, put_length, take, take_byte, take_list};

/// The size of a terminal in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TerminalSize {
    pub columns: u16,
    pub rows: u16,
}

impl TerminalSize {
    pub(crate) fn window(self) -> Winsize {
        Winsize { ws_row: self.rows, ws_col: self.columns, ws_xpixel: 0, ws_ypixel: 0 }
    }
}

/// A program to start inside of a running attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecOrder {
    /// Program and arguments.
    pub command: Vec<String>,
    /// Its terminal: the size, and the value of `TERM`. Without one, it has pipes.
    pub terminal: Option<(TerminalSize, String)>,
}

/// Whether the program of an order has a terminal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HasTerminal {
    No,
    /// It has the one that comes with the order.
    Given,
    /// It may have another one, which the guard sends with the report of the start. Earlier versions take it for
    /// `Given`.
    MayBeReplaced,
}

impl HasTerminal {
    fn number(self) -> u8 {
        match self {
            HasTerminal::No => 0,
            HasTerminal::Given => 1,
            HasTerminal::MayBeReplaced => 2,
        }
    }

    fn of(number: u8) -> HasTerminal {
        match number {
            0 => HasTerminal::No,
            2 => HasTerminal::MayBeReplaced,
            _ => HasTerminal::Given,
        }
    }
}

/// The encoded order for a guard.
pub(crate) fn encode(order: &ExecOrder) -> Vec<u8> {
    let has = order.terminal.as_ref().map_or(HasTerminal::No, |_| HasTerminal::MayBeReplaced);
    let mut bytes = vec![has.number()];
    put_length(&mut bytes, order.command.len());
    order.command.iter().for_each(|word| put(&mut bytes, word.as_bytes()));
    put(&mut bytes, order.terminal.as_ref().map_or(&[], |(_, kind)| kind.as_bytes()));
    bytes
}

/// Whether the program has a terminal, its command, and the value of `TERM`.
type Decoded = (HasTerminal, Vec<Vec<u8>>, Vec<u8>);

pub(crate) fn decode(bytes: &[u8]) -> Option<Decoded> {
    let mut rest = bytes;
    let has_terminal = HasTerminal::of(take_byte(&mut rest)?);
    let command = take_list(&mut rest, |rest| take(rest).map(<[u8]>::to_vec))?;
    let kind = take(&mut rest)?.to_vec();
    rest.is_empty().then_some((has_terminal, command, kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_read_back_as_written() {
        let size = TerminalSize { columns: 80, rows: 24 };
        let order =
            ExecOrder { command: vec!["sh".into(), "-c".into()], terminal: Some((size, "xterm".into())) };
        let bytes = encode(&order);
        assert_eq!(bytes, b"\x02\x02\0\0\0\x02\0\0\0sh\x02\0\0\0-c\x05\0\0\0xterm");
        let command = vec![b"sh".to_vec(), b"-c".to_vec()];
        assert_eq!(decode(&bytes), Some((HasTerminal::MayBeReplaced, command, b"xterm".to_vec())));
        assert!((0..bytes.len()).all(|end| decode(&bytes[..end]).is_none()));
    }
}
