//! A module for each command: its flags, its calls of the other crates, and its report.
//!
//! A large command is a folder. Where it has these modules, `args` has the flags, `text` the report
//! for a terminal, `json` the JSON, and `page` the HTML page. [`service`] is what `run` and
//! `driver` share.

pub(crate) mod backup;
pub(crate) mod check;
pub(crate) mod compare;
pub(crate) mod decode;
pub(crate) mod driver;
pub(crate) mod encode;
pub(crate) mod generation;
pub(crate) mod hot;
pub(crate) mod import;
pub(crate) mod init;
pub(crate) mod inspect;
pub(crate) mod leases;
pub(crate) mod node;
pub(crate) mod nodes;
pub(crate) mod outages;
pub(crate) mod plan;
pub(crate) mod replay;
pub(crate) mod restore;
pub(crate) mod run;
pub(crate) mod scenarios;
pub(crate) mod service;
pub(crate) mod sizes;
pub(crate) mod store_bench;
pub(crate) mod verify;
