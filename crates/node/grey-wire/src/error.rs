/// The reason why a message of another node is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The bytes are not the expected message.
    #[error("the other side sent an invalid {0}")]
    Malformed(&'static str),
    /// The message has more elements than any valid one.
    #[error("the other side sent a {0} with more elements than a valid one can have")]
    TooMany(&'static str),
    /// The other side uses a version that this node does not understand.
    #[error(
        "the other side speaks version {theirs} of the node plane; this one understands {oldest} to {newest}"
    )]
    Version {
        /// The version of the other side.
        theirs: u32,
        /// The oldest version that this node understands.
        oldest: u32,
        /// The newest version that this node understands.
        newest: u32,
    },
    /// The other side belongs to another cluster.
    #[error("the other side belongs to another cluster")]
    ForeignCluster,
}
