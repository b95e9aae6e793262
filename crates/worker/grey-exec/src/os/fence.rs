//! The ways to keep a tree of processes together.

/// How the processes of an attempt are kept together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fence {
    /// A pid and a mount namespace, made with the privilege that the worker has.
    Namespaces,
    /// The same inside a user namespace that maps the worker's user to itself.
    UserNamespaces,
    /// No namespace: the guard adopts orphans and kills every descendant that it finds.
    Subreaper,
}

impl Fence {
    /// The encoded fence.
    pub(crate) fn number(self) -> u8 {
        match self {
            Fence::Namespaces => 0,
            Fence::UserNamespaces => 1,
            Fence::Subreaper => 2,
        }
    }

    pub(crate) fn of(number: u8) -> Option<Fence> {
        [Fence::Namespaces, Fence::UserNamespaces, Fence::Subreaper]
            .into_iter()
            .find(|fence| fence.number() == number)
    }
}
