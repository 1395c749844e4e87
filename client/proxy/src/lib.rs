//! A local HTTP sidecar that signs, fails over and verifies for programs in any language.
