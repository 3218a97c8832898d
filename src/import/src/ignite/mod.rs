//! What is particular to Apache Ignite 3: the [`dump`] of its metastorage and the [`outages`] in
//! it, its [`configuration`], and the [`running`] cluster that its [`rest`] API shows.

pub(crate) mod configuration;
pub(crate) mod dump;
pub(crate) mod outages;
pub(crate) mod rest;
pub(crate) mod running;
