"""Installed as `patroni.dcs.tercet`, because Patroni looks for a DCS only in its own folder."""

from tercet.patroni.dcs import Tercet

__all__ = ["Tercet"]
