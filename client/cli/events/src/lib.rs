//! The commands for events, audits, queues, roles, tenants and accounts.
//!
//! This crate is a part of the `tercet` program, and has no stable Rust API.

pub mod commands;

use tercet_cli_kit::entry::Running;

tercet_cli_kit::entry_points! {
    account(Command),
    audit(Command),
    event(Command),
    evidence(Command),
    guard(&Guard),
    key(Command),
    queue(Command),
    role(Command),
    tenant(Command),
    token(Command),
    watch(Watch),
    whoami(&Whoami),
}

#[inline(never)]
pub fn keep_child(command: &commands::keep::Keep) -> Running<'_> {
    Box::pin(commands::keep::run(command))
}
