//! The tests with real processes.
//! They are one program, so that what they share is compiled and linked once.

mod advice;
mod agents;
mod audit;
mod billing;
mod certificate;
mod containers;
mod decide;
mod drill;
mod events;
mod files;
mod import;
mod liar;
mod machines;
mod objects;
mod operations;
mod outage;
mod package;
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
mod standby;
mod stock;
mod stored;
mod tools;
mod traffic;
mod ui;
mod up;
