//! `grey cluster entering` and `grey tenant entering`: the permission to enter running tasks.

use grey_api::EnteringSetting;

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Permission {
    Allow,
    Forbid,
}

impl Permission {
    pub fn setting(self) -> EnteringSetting {
        EnteringSetting { allowed: self == Permission::Allow }
    }
}

/// The line of a status for the setting.
pub fn entering_line(is_allowed: bool) -> &'static str {
    if is_allowed {
        "entering  allowed, unless the tenant or the task forbids it\n"
    } else {
        "entering  forbidden: no `grey task exec` or `grey task port`\n"
    }
}
