"""Tercet as the distributed configuration store (DCS) of Patroni; see docs/use/patroni.md."""
