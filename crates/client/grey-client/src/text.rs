//! Text of other people, as part of a message.

/// Replaces control characters, so that foreign text cannot steer the terminal.
pub fn harmless(text: &str) -> String {
    text.chars().map(|character| if character.is_control() { '\u{fffd}' } else { character }).collect()
}
