//! The tests with real processes.
//! They are one program, so that what they share is compiled and linked once.

mod advice;
mod agents;
mod audit;
mod believed;
mod billing;
mod certificate;
mod confirmers;
mod containers;
mod decide;
mod defaults;
mod drill;
mod events;
mod feed;
mod files;
mod import;
mod keys;
mod kubernetes;
mod liar;
mod machines;
mod missed_rotation;
mod objects;
mod operations;
mod outage;
mod outcomes;
mod package;
mod patroni;
mod python;
mod queues;
mod readme;
mod recovery;
mod relay;
mod renewal;
mod replacement;
mod roles;
mod secrets;
mod services;
mod shop;
mod soak;
mod sqs;
mod standby;
mod stock;
mod stored;
mod tools;
mod traffic;
mod ui;
mod up;

/// The folders of the server's code, for the tests that read it.
const SERVER_SOURCES: [&str; 7] = [
    "node/src",
    "node/admin/src",
    "node/federation/src",
    "node/host/src",
    "node/http/src",
    "node/raft/src",
    "node/storage/src",
];
