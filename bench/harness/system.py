"""The machine: programs, cores, ports, and the resource usage of processes."""

import os
import platform
import random
import re
import resource
import socket
import tempfile
import time
from contextlib import suppress
from pathlib import Path

SCRATCH = Path(os.environ.get("BENCH_SCRATCH") or Path(tempfile.gettempdir(), "bench")).absolute()
CORES = sorted(os.sched_getaffinity(0))
OPEN_FILES = min(resource.getrlimit(resource.RLIMIT_NOFILE)[1], 131_072)
TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")


class BenchError(Exception):
    """A measurement could not be taken."""


def program(name: str) -> Path:
    variable = f"BENCH_{name.upper()}"
    path = Path(os.environ.get(variable) or SCRATCH / "bin" / name).absolute()
    if not path.exists():
        raise BenchError(f"{path} does not exist: set {variable}, or see bench/README.md for the installation")
    return path


def describe() -> str:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return f"{len(CORES)} cores ({model[1] if model else platform.machine()}), Linux {platform.release().split('-')[0]}"


def free_ports(count: int) -> list[int]:
    """Ports for TCP and UDP below the ephemeral range, which the load fills."""
    ports: set[int] = set()
    while len(ports) < count:
        port = random.randrange(20_000, 30_000)
        with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp, suppress(OSError):
            tcp.bind(("127.0.0.1", port))
            udp.bind(("127.0.0.1", port))
            ports.add(port)
    return list(ports)


def session(leader: int) -> list[int]:
    members = []
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with suppress(OSError):
            if os.getsid(pid) == leader:
                members.append(pid)
    return members


def descendants(root: int) -> list[int]:
    """Includes `root`."""
    members = [root]
    for pid in members:
        with suppress(OSError):
            for children in Path(f"/proc/{pid}/task").glob("*/children"):
                members.extend(map(int, children.read_text().split()))
    return members


def cpu_seconds(pids: list[int]) -> float:
    """User and system time. The resolution is a nanosecond, except for children that have exited."""
    total = 0.0
    for pid in pids:
        with suppress(OSError):
            total += time.clock_gettime(~pid << 3 | 2)  # clock_getcpuclockid(3), which Python lacks
            cutime, cstime = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[13:15]
            total += (int(cutime) + int(cstime)) / TICKS_PER_SECOND
    return total


def sum_of_field(pids: list[int], file: str, field: str) -> int:
    """Adds up a field of a file in /proc, and skips processes that have ended."""
    total = 0
    for pid in pids:
        with suppress(OSError):
            total += sum(map(int, re.findall(rf"\n{field}:\s+(\d+)", Path(f"/proc/{pid}/{file}").read_text())))
    return total


def memory_kib(pids: list[int]) -> int:
    """Proportional set size, which counts shared pages once."""
    return sum_of_field(pids, "smaps_rollup", "Pss")


def private_kib(pids: list[int]) -> int:
    """Anonymous memory, which leaves out the program's file."""
    return sum_of_field(pids, "status", "RssAnon")


def peak_kib(pids: list[int]) -> int:
    """The highest resident memory that one of the processes has had."""
    peaks = [0]
    for pid in pids:
        with suppress(OSError):
            peaks.extend(map(int, re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{pid}/status").read_text())))
    return max(peaks)


def busy_seconds() -> float:
    """CPU time of the whole machine, including the time stolen by a hypervisor."""
    user, nice, system, _, _, irq, softirq, steal = map(int, Path("/proc/stat").read_text().split()[1:9])
    return (user + nice + system + irq + softirq + steal) / TICKS_PER_SECOND
