"""The page shows the number of orders, and `?order=ITEM` adds one. `shop.py migrate` updates the schema."""

from __future__ import annotations

import os
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs, urlsplit

import psycopg
from psycopg.rows import TupleRow

VERSION = int(os.environ["VERSION"])
ADD = f"INSERT INTO orders (item, note_{VERSION}) VALUES (%s, 'new') RETURNING id"


def connect() -> psycopg.Connection[TupleRow]:
    return psycopg.connect(f"{os.environ['DATABASE']} {os.environ['LOGIN']}", autocommit=True)


class Shop(BaseHTTPRequestHandler):
    # Connections are reused until one fails. A new one tries each host, and so finds a new primary.
    workers = threading.Semaphore(8)
    idle: list[psycopg.Connection[TupleRow]] = []

    def do_GET(self) -> None:
        if not self.workers.acquire(timeout=2):
            return self.answer(503, "too busy\n")
        try:
            self.answer(200, self.page(parse_qs(urlsplit(self.path).query).get("order", [])))
        except psycopg.Error as error:
            print(error, file=sys.stderr)
            self.answer(503, "no database\n")
        finally:
            self.workers.release()

    def page(self, items: list[str]) -> str:
        try:
            database = self.idle.pop()
        except IndexError:
            database = connect()
        text = ""
        try:
            for item in items:
                # This returns once a standby has the order. Never cancel it: PostgreSQL would report success anyway.
                [(number,)] = database.execute(ADD, [item])
                text += f"order {number}: {item}\n"
            [(count,)] = database.execute("SELECT count(*) FROM orders")
        except psycopg.Error:
            self.idle.clear()
            raise
        self.idle.append(database)
        return f"{text}shop v{VERSION}, {count} orders\n"

    def answer(self, status: int, text: str) -> None:
        self.send_response_only(status)
        self.send_header("Content-Type", "text/plain; charset=utf-8")
        self.send_header("Content-Length", str(len(text.encode())))
        self.send_header("Cache-Control", "no-store")
        self.end_headers()
        self.wfile.write(text.encode())


def migrate() -> None:
    """Each version adds a column. Old replicas keep working, because they do not know it."""
    with connect() as database:
        database.execute("CREATE TABLE IF NOT EXISTS orders (id serial PRIMARY KEY, item text)")
        print(database.execute(f"ALTER TABLE orders ADD COLUMN IF NOT EXISTS note_{VERSION} text").statusmessage)


if __name__ == "__main__":
    if sys.argv[1:] == ["migrate"]:
        migrate()
    else:
        ThreadingHTTPServer(("127.0.0.1", 8080), Shop).serve_forever()
