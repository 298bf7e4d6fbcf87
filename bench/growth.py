#!/usr/bin/env python3
"""Measures how the costs of Portcullis grow: with the size of an input, with hosts that come and go, and with the number
of changing routes, or of hosts in a folder or a cluster. Exits with 1 if a limit is missed."""

import argparse
import os
import resource
import signal
import sys

from harness import system
from harness.gateway import MAX_HOSTS
from harness.growth import churn, hosts, inputs, routes
from harness.limits import Report
from harness.system import BenchError

PARTS = ["inputs", "churn", "routes", "cluster", "folder"]
DEFAULT_HOSTS = {"churn": [100_000], "routes": [100, 5000], "cluster": [10_000], "folder": [100, 10_000, 100_000]}


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)}; default: all")
    parser.add_argument("--hosts", type=int, nargs="+", help="numbers of hosts, instead of each part's own")
    parser.add_argument("--api", choices=["ingress", "gateway"], default="ingress", help="for cluster and folder")
    parser.add_argument("--seconds", type=float, default=5, help="length of a window, for cluster and folder")
    parser.add_argument("--kinds", default="", help="regular expression that selects inputs by name")
    parser.add_argument("--command", choices=inputs.COMMANDS, default="check", help="what reads the inputs")
    options = parser.parse_args()

    options.parts = options.parts or PARTS
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"unknown part {min(unknown)}: choose from {', '.join(PARTS)}")
    if options.hosts and not all(2 <= count <= MAX_HOSTS for count in options.hosts):
        parser.error(f"the number of hosts must be from 2 to {MAX_HOSTS}")
    if options.hosts and "churn" in options.parts and min(options.hosts) < churn.MIN_HOSTS:
        parser.error(f"churn needs at least {churn.MIN_HOSTS} hosts")
    if options.seconds < 1:
        parser.error("a window must have at least 1 second")
    return options


def main() -> None:
    options = parse_options()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    resource.setrlimit(resource.RLIMIT_NOFILE, (system.OPEN_FILES, system.OPEN_FILES))
    report = Report()

    # A child inherits the peak memory of this process, so the inputs come first.
    if "inputs" in options.parts:
        inputs.measure(options.kinds, options.command)

    if "churn" in options.parts:
        for count in options.hosts or DEFAULT_HOSTS["churn"]:
            report.heading(f"{count:,} hosts that come and go")
            churn.measure(report, count)

    if "routes" in options.parts:
        routes.measure(report, options.hosts or DEFAULT_HOSTS["routes"])

    if "cluster" in options.parts:
        for count in options.hosts or DEFAULT_HOSTS["cluster"]:
            report.heading(f"{count:,} hosts in a cluster")
            hosts.in_a_cluster(report, options.api, count, options.seconds)

    if "folder" in options.parts:
        # The load generator stays off the gateway's core.
        os.sched_setaffinity(0, system.CORES[1:] or system.CORES)
        for count in options.hosts or DEFAULT_HOSTS["folder"]:
            report.heading(f"{count:,} hosts in a folder")
            hosts.in_a_folder(report, options.api, count, options.seconds)

    sys.exit(1 if report.missed else 0)


if __name__ == "__main__":
    try:
        main()
    except BenchError as error:
        sys.exit(str(error))
