//! Anchors the audit snapshots of Tercet in public places, and verifies the proofs.
