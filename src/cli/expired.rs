//! Lets a command that reads much content continue past the parts that have expired or were deleted.

use std::cell::OnceCell;

use grey_api::ErrorCode;

use super::error::CliError;

/// The first error about expired or deleted content. Large logs, large output files and small ones have
/// their own retention times, so the rest may still be there.
#[derive(Default)]
pub struct Expired(OnceCell<CliError>);

impl Expired {
    /// Keeps such an error for [`Expired::finish`], and returns any other.
    pub fn tolerate(&self, fetched: Result<(), CliError>) -> Result<(), CliError> {
        match fetched {
            Err(error) if error.code == Some(ErrorCode::NotRetained.name()) => {
                self.0.get_or_init(|| error);
                Ok(())
            }
            other => other,
        }
    }

    pub fn finish(self) -> Result<(), CliError> {
        self.0.into_inner().map_or(Ok(()), Err)
    }
}
