//! Errors in options.

/// The reason why an option cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OptionError {
    #[error("unrecognized option '{written}'{}", .similar.map(|name| format!("; did you mean --{name}?")).unwrap_or_default())]
    Unknown { written: String, similar: Option<&'static str> },
    #[error("option '{written}' is ambiguous; write one of --{}", .names.join(", --"))]
    Ambiguous { written: String, names: Vec<&'static str> },
    #[error("option '{0}' requires an argument")]
    MissingValue(String),
    #[error("`{written}` is invalid: write {expected}")]
    Invalid { written: String, expected: &'static str },
    #[error("cannot read the file of `{written}`: {reason}")]
    Unreadable { written: String, reason: String },
    /// The option changes the result, and Grey cannot honour it.
    #[error("`{written}` is not supported: {advice}")]
    Unsupported { written: String, advice: &'static str },
}
