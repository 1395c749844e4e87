# What CI runs, by the same script: formatting, lints, tests, docs, dependency policy.
verify:
    bash .ci/run

# The format, the lints and the fast tests.
quick:
    bash .ci/run quick

# Rewrites what tests compare with: scenario outputs and published vectors. Read the diff.
regenerate:
    UPDATE_GOLDENFILES=1 cargo test -p tercet-core --test core scenarios::
    UPDATE_VECTORS=1 cargo test -p tercet-core --test core vectors::

# Rewrites docs/images from a run of `tercet demo`. It takes about five minutes.
screenshots:
    bash tests/browser/setup
    cargo test -p tercet-tests --test cluster -- --ignored screenshots
