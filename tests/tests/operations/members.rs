//! Adding, removing and replacing nodes with the real commands.
