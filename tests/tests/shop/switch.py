"""Connects network namespaces through the switch of tests/patroni, and cuts them off on request.

The arguments are NAMESPACE=ADDRESS. Each line in the pipe `switch.in` is a request, and is answered in `switch.out`.
"""

import sys
from pathlib import Path

from network import Switch

ROUND_TRIP_SECONDS = 0.04


def main() -> None:
    switch = Switch(ROUND_TRIP_SECONDS)
    for argument in sys.argv[1:]:
        namespace, address = argument.split("=")
        switch.plug(address, namespace)
    while True:
        request = Path("switch.in").read_text().split()
        if request[0] == "cut":
            switch.cut_sites = set(map(int, request[1:]))
        elif request[0] == "silence":
            switch.silent.update(request[1:])
        elif request[0] == "hear":
            switch.silent.difference_update(request[1:])
        else:
            sys.exit(f"unknown request: {request}")
        Path("switch.out").write_text("done\n")


if __name__ == "__main__":
    main()
