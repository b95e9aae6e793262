//! Foreign programs, unchanged, on Grey. These tests install large packages or start daemons, so only
//! `cargo xtask interop` runs them.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod interop {
    mod api_clients;
    mod backends;
    mod bazel;
    mod environments;
    mod mpi;
    mod slurm;
    mod slurm_clients;
    mod slurm_lab;
    mod story;
    mod torch;
}
