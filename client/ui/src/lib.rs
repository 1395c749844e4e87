//! The dashboard of Tercet: pages that are rendered from all three clouds.
