"""Runs the FOCUS validator on one CSV file, and fails if a rule does. The validator's own exit code is always 0."""

import importlib.util
import pathlib
import re
import subprocess
import sys

# InvoiceId-C-003-C says "null or not null", and the validator lists the alternative that does not apply as failed.
ALTERNATIVE, CHOICE = "InvoiceId-C-004-C", "InvoiceId-C-003-C"

# The validator opens its list of currencies by a relative path.
packages = pathlib.Path(importlib.util.find_spec("focus_validator").origin).parent.parent
file = pathlib.Path(sys.argv[1]).resolve()
command = [sys.executable, "-m", "focus_validator.main", "--data-file", file, "--validate-version", "1.2", "--block-download"]
report = subprocess.run(command, cwd=packages, capture_output=True, text=True, check=True).stdout
passed, failed = (set(re.findall(rf"(\S+): {verdict} ", report)) for verdict in ("PASS", "FAIL"))
if failed - {ALTERNATIVE} or not {CHOICE, "BilledCost-C-001-M"} <= passed:
    sys.exit(report)
print(f"{len(passed)} rules passed")
