//! Requests and responses. Identifiers are texts such as `j17` and `t42`, digests 64 hexadecimal digits, times
//! milliseconds since 1970.

pub(crate) mod access;
pub(crate) mod audit;
pub(crate) mod blobs;
pub(crate) mod cluster;
pub(crate) mod data;
pub(crate) mod directories;
pub(crate) mod disconnect;
pub(crate) mod ended;
pub(crate) mod entering;
pub(crate) mod jobs;
pub(crate) mod login;
pub(crate) mod page;
pub(crate) mod prices;
pub(crate) mod proof;
pub(crate) mod quota;
pub(crate) mod retention;
pub(crate) mod samples;
pub(crate) mod schedules;
pub(crate) mod secrets;
pub(crate) mod storage;
pub(crate) mod surroundings;
pub(crate) mod tenant_trust;
pub(crate) mod usage;
pub(crate) mod webhooks;
pub(crate) mod words;
