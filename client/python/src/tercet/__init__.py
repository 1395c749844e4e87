"""A client of `tercet proxy`. Start with `Client`; `tercet.verify` checks certificates offline."""

from .client import Client
from .events import Event, Events, Receipt
from .queues import DeadLetter, Message, Queue
from .roles import Leader, Role, Session, Status, Statuses, Tenure
from .transport import Conflict, Error
from .values import Value, Values

__all__ = [
    "Client",
    "Conflict",
    "DeadLetter",
    "Error",
    "Event",
    "Events",
    "Leader",
    "Message",
    "Queue",
    "Receipt",
    "Role",
    "Session",
    "Status",
    "Statuses",
    "Tenure",
    "Value",
    "Values",
]
