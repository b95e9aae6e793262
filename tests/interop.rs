//! Foreign programs, unchanged, on Grey. The ignored tests install large packages or run for minutes, and
//! `cargo xtask interop` runs them.

mod torch;
