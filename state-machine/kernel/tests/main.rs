//! The tests that need nothing but the kernel. Those that apply commands to whole clouds are in `state-machine/tests/`.

mod merkle;
mod ordering;
