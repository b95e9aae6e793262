//! The settings for who may see, change and enter other people's work.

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

pub fn ownership_line(is_enforced: bool) -> &'static str {
    if is_enforced {
        "changes   only by the owner of a job, and by administrators\n"
    } else {
        "changes   by every submitter of a job's tenant: `ownership` is off\n"
    }
}

pub fn queue_line(is_public: bool) -> &'static str {
    if is_public {
        "queue     public: everybody sees the outlines of all jobs\n"
    } else {
        "queue     private: people see the jobs of their own tenants\n"
    }
}
