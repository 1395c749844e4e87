"""A client of `tercet proxy`. Start with `Client`; `tercet.verify` checks certificates offline."""

from .client import Client
from .confirmers import Decided, Decision, Reviewer, WaitingEvent
from .events import Event, Events, Receipt
from .queues import DeadLetter, Message, Queue
from .roles import Leader, Role, Session, Status, Statuses, Tenure
from .transport import Conflict, Error
from .values import Value, Values

__all__ = [
    "Client",
    "Conflict",
    "DeadLetter",
    "Decided",
    "Decision",
    "Error",
    "Event",
    "Events",
    "Leader",
    "Message",
    "Queue",
    "Receipt",
    "Reviewer",
    "Role",
    "Session",
    "Status",
    "Statuses",
    "Tenure",
    "Value",
    "Values",
    "WaitingEvent",
]
