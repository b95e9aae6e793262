//! The keys of stored rows: the table's number and the big-endian key, so that rows sort like the tables.

use grey_proof::Digest;

use crate::model::{JobId, KeyId, TaskId, TenantId, WorkerId};

pub(crate) trait RowKey: Ord + Clone + Send + Sync + 'static {
    fn write(&self, out: &mut Vec<u8>);
    fn read(bytes: &[u8]) -> Option<Self>;

    fn in_table(&self, table: u8) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(16);
        bytes.push(table);
        self.write(&mut bytes);
        bytes
    }
}

/// A numeric id, the key of a [`Table`](super::Table).
pub trait Numbered: Copy + Ord {
    fn number(self) -> u64;
    /// The inverse of [`Numbered::number`].
    fn of_number(number: u64) -> Self;
}

/// Makes keys of types that wrap a number.
macro_rules! numbered_keys {
    ($($name:ident($inner:ty)),*) => {$(
        impl $crate::table::Numbered for $name {
            fn number(self) -> u64 {
                u64::from(self.0)
            }

            fn of_number(number: u64) -> $name {
                $name(<$inner>::try_from(number).unwrap_or(<$inner>::MAX))
            }
        }

        impl $crate::table::RowKey for $name {
            fn write(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.0.to_be_bytes());
            }

            fn read(bytes: &[u8]) -> Option<$name> {
                bytes.try_into().ok().map(|bytes| $name(<$inner>::from_be_bytes(bytes)))
            }
        }
    )*};
}
pub(crate) use numbered_keys;

numbered_keys!(TenantId(u32), WorkerId(u32), JobId(u64), TaskId(u64));

impl RowKey for KeyId {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        out.extend_from_slice(self.1.as_bytes());
    }
    fn read(bytes: &[u8]) -> Option<Self> {
        let (tenant, key) = bytes.split_first_chunk::<4>()?;
        Some((TenantId(u32::from_be_bytes(*tenant)), String::from_utf8(key.to_vec()).ok()?))
    }
}

impl RowKey for Digest {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
    }

    fn read(bytes: &[u8]) -> Option<Digest> {
        bytes.try_into().ok().map(Digest)
    }
}
