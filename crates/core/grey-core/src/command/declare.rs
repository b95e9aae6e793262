//! The macro that derives the type, encoding, feature level and dispatch of commands from 1 list.

/// The feature level that a command needs: a constant, or a function of the command.
pub(super) trait Since<Body> {
    fn level(self, body: &Body) -> u16;
}

impl<Body> Since<Body> for u16 {
    fn level(self, _: &Body) -> u16 {
        self
    }
}

impl<Body, F: Fn(&Body) -> u16> Since<Body> for F {
    fn level(self, body: &Body) -> u16 {
        self(body)
    }
}

/// Declares the commands, each as `Name = KIND, since LEVEL => handler;`.
///
/// - `Name` is the command's struct, and its variant of [`Command`](super::Command). `Name(Box)` keeps a large struct on
///   the heap.
/// - `KIND` names it in log entries, and never changes.
/// - `LEVEL` is a [`Since`]. Tagged fields that are set raise it.
/// - `handler` is the method of [`Transaction`](crate::state::Transaction) that applies it.
///
/// The success of an `audited` command leaves an audit record, so its struct implements
/// [`Audited`](crate::audit::Audited).
macro_rules! declare_commands {
    (
        audited { $($audited:ident $(($boxed:ident))? = $kind:literal, since $level:expr => $handler:ident;)+ }
        unaudited { $($others:tt)+ }
    ) => {
        declare_commands!(@all $($audited $(($boxed))? = $kind, since $level => $handler;)+ $($others)+);

        impl Command {
            /// Whether the success of the command leaves an audit record.
            pub fn is_audited(&self) -> bool {
                matches!(self, $(Command::$audited(_))|+)
            }

            /// Describes an audited command before it is applied, while the state still has the rows that it removes.
            pub(crate) fn describe(&self, transaction: &Transaction<'_>) -> Option<Description> {
                match self {
                    $(Command::$audited(body) => Some(<$audited as Audited>::describe(body, transaction)),)+
                    _ => None,
                }
            }
        }
    };
    (@all $($name:ident $(($boxed:ident))? = $kind:literal, since $level:expr => $handler:ident;)+) => {
        /// A change of the state. The leader proposes it, and a committed log entry contains one.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum Command {
            $($name(declare_commands!(@type $name $($boxed)?)),)+
            /// A command with its requester.
            Requested(Box<Requested>),
            /// Advances cluster time. The leader proposes it only when a deadline is due.
            Tick,
        }

        const DECLARED_KINDS: &[u16] = &[$($kind),+];

        impl Command {
            /// The names of all commands.
            pub const NAMES: &[&str] = &[$(stringify!($name),)+ "Requested", "Tick"];

            /// The feature level that must be in force for this command. For [`Command::RaiseFeatureLevel`], the level
            /// that it puts in force.
            pub fn feature_level(&self) -> u16 {
                match self {
                    $(Command::$name(body) => Since::<$name>::level($level, body).max(<$name>::tail_level(body)),)+
                    Command::Requested(body) => body.command.feature_level().max(body.feature_level()),
                    Command::Tick => OLDEST_FEATURE_LEVEL,
                }
            }

            /// Appends the body to `bytes`. Returns the declared kind, and whether the body could be encoded. `None` for a
            /// command that is not declared.
            fn encode_declared(&self, bytes: &mut Vec<u8>) -> Option<(u16, bool)> {
                match self {
                    $(Command::$name(body) => Some(($kind, postcard::to_extend(body, bytes).is_ok())),)+
                    Command::Requested(_) | Command::Tick => None,
                }
            }

            /// The outer option is `None` for a kind that is not declared.
            fn decode_declared(kind: u16, body: &[u8]) -> Option<Option<Command>> {
                match kind {
                    $($kind => Some(decode_whole(body).map(Command::$name)),)+
                    _ => None,
                }
            }

            pub(crate) fn execute(self, transaction: &mut Transaction<'_>) -> Result<Answer, Stop> {
                match self {
                    $(Command::$name(body) => transaction.$handler(declare_commands!(@value body $($boxed)?)),)+
                    Command::Requested(_) => Err(Rejection::Malformed.into()),
                    Command::Tick => Ok(Answer::Done),
                }
            }
        }
    };
    (@type $name:ident) => { $name };
    (@type $name:ident Box) => { Box<$name> };
    (@value $body:ident) => { $body };
    (@value $body:ident Box) => { *$body };
}
pub(super) use declare_commands;
