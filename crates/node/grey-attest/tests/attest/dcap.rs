//! Quotes of SGX enclaves and TDX trust domains: genuine ones, and attacks on quotes of a laboratory.

mod attacks;
mod claims;
#[cfg(target_os = "linux")]
mod collect;
mod genuine;
