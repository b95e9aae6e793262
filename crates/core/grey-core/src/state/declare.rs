//! The macro that derives the state, its overlay and the operations on all tables from 1 list.

/// Declares the fields of [`State`](super::State).
///
/// - `tables` are replicated, stored and hashed, in the order of their numbers. A number never changes.
/// - `indexes` follow from the tables, so they are equal on all replicas.
/// - `local` fields may differ between replicas, and no result depends on them.
macro_rules! declare_state {
    (
        tables { $($(#[$table_doc:meta])* $table:ident: $rows:ty = $number:literal;)+ }
        indexes { $($(#[$index_doc:meta])* $index:ident: $derived:ty;)+ }
        local { $($(#[$local_doc:meta])* $local:ident: $own:ty;)+ }
    ) => {
        /// The replicated state at one index. It is a pure value without clock, randomness or IO.
        #[derive(Debug, Clone, Default)]
        pub struct State {
            pub(crate) applied_index: u64,
            pub(crate) applied_term: u64,
            pub(crate) hash: Digest,
            pub(crate) meta: Meta,
            $($(#[$table_doc])* pub(crate) $table: $rows,)+
            $($(#[$index_doc])* pub(crate) $index: $derived,)+
            $($(#[$local_doc])* pub(crate) $local: $own,)+
        }

        impl PartialEq for State {
            fn eq(&self, other: &State) -> bool {
                self.position() == other.position()
                    && self.meta == other.meta
                    $(&& self.$table == other.$table)+
                    $(&& self.$index == other.$index)+
            }
        }

        /// The number of each table.
        #[allow(dead_code, reason = "few tables are read by their number")]
        struct TableNumbers {
            $($table: u8,)+
        }

        const TABLES: TableNumbers = TableNumbers { $($table: $number,)+ };

        const _: () = {
            let last = 0;
            $(
                assert!(last < $number && $number != POSITION_TABLE, "the numbers of tables must ascend");
                let last = $number;
            )+
            assert!(last < u8::MAX);
        };

        /// All tables with an entry's changes on top.
        pub(crate) struct Overlay<'a> {
            pub(crate) base: &'a State,
            pub(crate) meta: Meta,
            $(pub(crate) $table: Layer<'a, $rows>,)+
        }

        /// The changes of an entry, independent of the state that they were derived from.
        struct Changes {
            meta: Meta,
            $($table: <$rows as Stored>::Changes,)+
        }

        impl<'a> Overlay<'a> {
            fn new(base: &'a State) -> Overlay<'a> {
                Overlay { base, meta: base.meta.clone(), $($table: Layer::new(&base.$table),)+ }
            }

            fn into_changes(self) -> Changes {
                Changes { meta: self.meta, $($table: self.$table.into_changes(),)+ }
            }
        }

        impl State {
            fn commit_rows(&mut self, changes: Changes, committer: &mut Committer) {
                if changes.meta != self.meta {
                    committer.value(Some(&changes.meta));
                    self.meta = changes.meta;
                }
                // An entry changes few of the tables.
                $(if !changes.$table.is_empty() {
                    self.$table.commit($number, changes.$table, committer);
                })+
            }

            fn encode_tables(&self, out: &mut Vec<(Vec<u8>, Vec<u8>)>) {
                $(self.$table.encode_rows($number, out);)+
            }

            fn take_changes_of_tables(&mut self, out: &mut ChangedRows) {
                $(self.$table.take_changed_rows($number, out);)+
            }

            fn load_into_table(&mut self, table: u8, key: &[u8], value: &[u8]) -> Option<()> {
                match table {
                    $($number => self.$table.load_row(key, value),)+
                    _ => None,
                }
            }
        }
    };
}
pub(super) use declare_state;
