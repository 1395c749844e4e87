"""A client of `tercet proxy`. Start with `Client`; `tercet.verify` checks certificates offline."""

from .client import Client
from .confirmers import Correction, Decided, Decision, OtherDecision, Reviewer, WaitingEvent
from .events import Event, Events, FeedEvent, FoundEvent, Receipt
from .queues import DeadLetter, Message, Queue
from .roles import Leader, Role, Session, Status, Statuses, Tenure
from .transport import Conflict, Error, Rejected, Rejection, Rewound
from .values import Value, Values

__all__ = [
    "Client",
    "Conflict",
    "Correction",
    "DeadLetter",
    "Decided",
    "Decision",
    "Error",
    "Event",
    "Events",
    "FeedEvent",
    "FoundEvent",
    "Leader",
    "Message",
    "OtherDecision",
    "Queue",
    "Receipt",
    "Rejected",
    "Rejection",
    "Reviewer",
    "Rewound",
    "Role",
    "Session",
    "Status",
    "Statuses",
    "Tenure",
    "Value",
    "Values",
    "WaitingEvent",
]
