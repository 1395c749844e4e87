//! The tests of the `tercetd` program.
//! They are one program, so that what they share is compiled and linked once.

mod commands;
mod damaged_files;
