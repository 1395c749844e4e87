"""Campaigns with Python's kubernetes client, and exits when it stops leading. Arguments: a kubeconfig and a lease."""
# mypy: disable-error-code="import-not-found"

import logging
import sys
import uuid

from kubernetes import config
from kubernetes.leaderelection import electionconfig, leaderelection
from kubernetes.leaderelection.resourcelock.leaselock import LeaseLock

logging.basicConfig(level=logging.INFO, format="%(asctime)s %(message)s")
config.load_kube_config(sys.argv[1])
election = electionconfig.Config(
    LeaseLock(sys.argv[2], "default", f"shop-controller-manager-7d9c5b6f48-x2x7q_{uuid.uuid4()}"),
    lease_duration=15,
    renew_deadline=10,
    retry_period=2,
    onstarted_leading=lambda: logging.info("started leading"),
    onstopped_leading=lambda: logging.info("stopped leading"),
)
leaderelection.LeaderElection(election).run()
