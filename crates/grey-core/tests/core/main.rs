//! Tests of the state machine. They are one program, so that the compiler optimises their shared code once.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod after_jobs;
mod appraisal;
mod audit;
mod authority;
mod breaker;
mod choice;
mod exec;
mod fair_share;
mod flow;
mod gcra;
mod identity;
mod isolation;
mod level;
mod lifecycle;
mod logins;
mod mounts;
mod network;
mod options;
mod planner;
mod presence;
mod properties;
mod quarantine;
mod random_commands;
mod recorded_logs;
mod recovery;
mod resource_quota;
mod rows;
mod schedules;
mod secrets;
mod simulation;
mod spare;
mod storage;
mod support;
mod verification;
mod webhooks;
