//! Bills: prices, the usage of tenants, and a file with the proofs of that usage.

mod file;
mod prices;
mod usage;

pub use file::{BILL_TYPE, BillEntry, BillHeader, BillReader, BillWriter};
pub use prices::{Amounts, PriceList, Priced, UnknownPrice};
pub use usage::{AttemptUsage, Ending, Reservation, StorageDay, UsageSum};
