//! The form and the levels of a node's log.

use grey_document::Section;

/// How a node writes its log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogConfig {
    pub format: LogFormat,
    /// A filter of levels and modules.
    pub level: String,
}

/// The form of a log's lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    Text,
    /// A JSON document a line.
    Json,
}

/// Levels of a log, least first.
const LOG_LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

pub(super) fn log(root: &mut Section<'_>) -> LogConfig {
    let mut section = root.section("log");
    let format = section.parsed("format", |text| match text {
        "text" => Ok(LogFormat::Text),
        "json" => Ok(LogFormat::Json),
        _ => Err("it must be `text` or `json`".to_owned()),
    });
    let level = section.parsed("level", |text| {
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_:=,[]{}- ".contains(&byte);
        let is_one = (1..=256).contains(&text.len()) && text.bytes().all(plain);
        // The filter would take any other word for a module's name, and write nothing else.
        let is_level = |word: &str| LOG_LEVELS.contains(&word.trim().to_ascii_lowercase().as_str());
        let are_levels = text.split(',').all(|part| part.contains(['=', '[']) || is_level(part));
        let help = || {
            format!("it must be one of {}, or a filter such as `info,grey_node=debug`", LOG_LEVELS.join(", "))
        };
        (is_one && are_levels).then(|| text.to_owned()).ok_or_else(help)
    });
    section.end();
    LogConfig { format: format.unwrap_or(LogFormat::Text), level: level.unwrap_or_else(|| "info".to_owned()) }
}
