//! The tests of the `tercetd` program, and of whole nodes through their API.
//! They are one program, so that what they share is compiled and linked once.

mod commands;
mod config;
mod damaged_files;
mod http;
mod log_format;
