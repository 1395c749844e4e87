"""Tercet as the distributed configuration store (DCS) of Patroni; see docs/patroni.md."""
