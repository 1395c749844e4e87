"""Places three orders a second at https://www.shop.example, and never repeats one.

Prints a line for each order that the shop acknowledges: the Unix time, the order's id and its item.
The arguments are the file with the certificate authority, and any addresses to use in turn instead of DNS.
"""

import itertools
import re
import socket
import ssl
import sys
import threading
import time
from http.client import HTTPException, HTTPResponse

HOST = "www.shop.example"
EVERY_SECONDS = 1 / 3
# Like a browser, a visitor then tries the answer's next address.
CONNECT_SECONDS = 1
ANSWER_SECONDS = 10


def order(tls: ssl.SSLContext, address: str, item: str) -> None:
    try:
        with socket.create_connection((address, 443), CONNECT_SECONDS) as plain:
            plain.settimeout(ANSWER_SECONDS)
            with tls.wrap_socket(plain, server_hostname=HOST) as connection:
                connection.sendall(f"GET /?order={item} HTTP/1.1\r\nHost: {HOST}\r\n\r\n".encode())
                with HTTPResponse(connection) as response:
                    response.begin()
                    page = response.read().decode()
        if not (confirmed := re.match(rf"order (\d+): {item}\n", page)):
            raise HTTPException(f"status {response.status} {page!r}")
        sys.stdout.write(f"{time.time():.3f} {confirmed[1]} {item}\n")
        sys.stdout.flush()
    except (OSError, HTTPException) as error:
        sys.stderr.write(f"{time.strftime('%T')} {item}: {error}\n")


def main() -> None:
    tls = ssl.create_default_context(cafile=sys.argv[1])
    for number, address in enumerate(itertools.cycle(sys.argv[2:] or [HOST])):
        threading.Thread(target=order, args=(tls, address, f"item-{number}"), daemon=True).start()
        time.sleep(EVERY_SECONDS)


if __name__ == "__main__":
    main()
