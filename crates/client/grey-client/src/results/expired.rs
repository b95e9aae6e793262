//! Lets a command that reads much content continue past the parts that have expired or were deleted.

use std::cell::OnceCell;

use grey_api::{ErrorCode, Reason};

use crate::error::Error;

/// The first error about expired or deleted content. Large logs, large output files and small ones have
/// their own retention times, so the rest may still be there.
#[derive(Default)]
pub struct Expired(OnceCell<Error>);

impl Expired {
    /// Keeps such an error for [`Expired::finish`], and returns any other.
    pub fn tolerate(&self, fetched: Result<(), Error>) -> Result<(), Error> {
        match fetched {
            Err(error) if error.code == Some(ErrorCode::NotRetained.name()) => {
                self.0.get_or_init(|| error);
                Ok(())
            }
            other => other,
        }
    }

    /// Whether the content was deleted. A deletion covers a whole job, so the servers would refuse each further part.
    pub fn is_deleted(&self) -> bool {
        self.0.get().is_some_and(|error| error.has_reason(Reason::ContentDeleted))
    }

    pub fn finish(self) -> Result<(), Error> {
        self.0.into_inner().map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use grey_api::{ClientError, Problem};

    use super::*;

    #[test]
    fn only_a_deletion_ends_the_requests_for_content() {
        for (reason, expected) in [(Some(Reason::ContentDeleted), true), (None, false)] {
            let refused = ClientError::Refused(Box::new(Problem {
                reason,
                ..Problem::new(ErrorCode::NotRetained, "")
            }));
            let expired = Expired::default();
            expired.tolerate(Err(refused.into())).unwrap();
            assert_eq!(expired.is_deleted(), expected, "{reason:?}");
            assert!(expired.finish().is_err());
        }
    }
}
