"""Records the locked instructions that the workers of an unoptimized gateway run, with a breakpoint on each.

The result does not depend on the number of cores. Requires Linux on x86-64, ptrace and binutils.
"""

import bisect
import ctypes
import functools
import os
import re
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

CACHE_LINE = 64
BREAKPOINT = b"\xcc"
# From sys/ptrace.h, sys/wait.h and sys/user.h.
CONTINUE, SINGLE_STEP, GET_REGISTERS, SET_REGISTERS, SEIZE = 7, 9, 12, 13, 0x4206
TRACE_NEW_THREADS = 8
ALL_THREADS = 0x40000000
REGISTERS = "r15 r14 r13 r12 rbp rbx r11 r10 r9 r8 rax rcx rdx rsi rdi orig_rax rip cs eflags rsp"
REGISTER = {name: number for number, name in enumerate(REGISTERS.split())}

# The prefix `lock` before an opcode that takes it. These bytes can also be part of another instruction.
MAYBE_LOCKED = re.compile(rb"\xf0[\x40-\x4f]?(\x0f[\xb0\xb1\xc0\xc1]|[\x01\x08\x09\x20\x21\x29\x31\x81\x83\xff])")
# Unoptimized code computes the address in a register first. `xchg` is locked without the prefix.
LOCKED = re.compile(r"^ *(\w+):\t(?:lock|xchg) .*?(-?0x\w+)?\(%(r\w+)\)(?:.*# (\w+))?", re.MULTILINE)
# Any number of `push`, then `sub` from the stack pointer.
PROLOGUE = re.compile(rb"((?:\x41?[\x50-\x57])*)(?:\x48\x83\xec(.)|\x48\x81\xec(....))?", re.DOTALL)

ptrace = ctypes.CDLL(None, use_errno=True).ptrace
ptrace.argtypes = [ctypes.c_long, ctypes.c_long, ctypes.c_void_p, ctypes.c_void_p]


@dataclass(frozen=True)
class Function:
    start: int
    size: int
    name: str


@dataclass(frozen=True)
class Operand:
    register: str | None
    offset: int


@dataclass(frozen=True)
class Write:
    thread: int
    cache_line: int
    function: str


@functools.cache
def demangle(symbol: str) -> str:
    return subprocess.check_output(["c++filt", "--no-verbose", symbol], text=True).strip()


class Program:
    """The code and the memory of a running process."""

    def __init__(self, pid: int) -> None:
        self.memory = os.open(f"/proc/{pid}/mem", os.O_RDWR)
        base = int(Path(f"/proc/{pid}/maps").read_text().split("-")[0], 16)
        symbols = subprocess.check_output(["nm", "--print-size", "--no-sort", f"/proc/{pid}/exe"], text=True)
        self.functions = [
            Function(base + int(start, 16), int(size, 16), name)
            for start, size, name in sorted(re.findall(r"^(\w+) (\w+) [tTW] (.*)", symbols, re.MULTILINE))
        ]

    def read(self, address: int, size: int) -> bytes:
        return os.pread(self.memory, size, address)

    def write(self, address: int, data: bytes) -> None:
        os.pwrite(self.memory, data, address)

    def locked_instructions(self) -> Iterator[tuple[int, Operand]]:
        # Disassembling the whole program would take minutes.
        excerpt = bytearray()
        origins: list[tuple[int, int]] = []
        for function in self.functions:
            code = self.read(function.start, function.size)
            is_rust = function.name.startswith(("_ZN", "_R"))
            if is_rust and ("atomic" in function.name or MAYBE_LOCKED.search(code)):
                origins.append((len(excerpt), function.start))
                excerpt += code

        with tempfile.NamedTemporaryFile() as file:
            Path(file.name).write_bytes(excerpt)
            command = ["objdump", "-D", "--no-show-raw-insn", "-b", "binary", "-m", "i386:x86-64", file.name]
            listing = subprocess.check_output(command, text=True)

        for position, offset, register, target in LOCKED.findall(listing):
            copied_to, start = origins[bisect.bisect(origins, int(position, 16), key=lambda origin: origin[0]) - 1]
            shift = start - copied_to
            if register == "rip":
                yield int(position, 16) + shift, Operand(None, int(target, 16) + shift)
            else:
                yield int(position, 16) + shift, Operand(register, int(offset or "0", 16))

    def responsible_function(self, address: int, stack: int) -> str:
        """The innermost function of the gateway on the stack, or else the last one that can be unwound."""
        name = "unknown"
        while not name.lstrip("<").startswith("portcullis"):
            function = self.functions[bisect.bisect(self.functions, address, key=lambda known: known.start) - 1]
            prologue = PROLOGUE.match(self.read(function.start, 32))
            if not prologue or not function.start <= address < function.start + function.size:
                break
            name = demangle(function.name)
            pushes = len(prologue[1].replace(b"\x41", b""))
            stack += 8 * pushes + int.from_bytes(prologue[2] or prologue[3] or b"", "little")
            address = int.from_bytes(self.read(stack, 8), "little")
            stack += 8
        return name


class Tracer:
    """The process only makes progress during `record` and `run`, and must be killed afterwards."""

    def __init__(self, pid: int) -> None:
        self.program = Program(pid)
        self.operands = dict(self.program.locked_instructions())
        self.first_bytes = {address: self.program.read(address, 1) for address in self.operands}

        self.workers: set[int] = set()
        for thread in Path(f"/proc/{pid}/task").iterdir():
            if ptrace(SEIZE, int(thread.name), None, TRACE_NEW_THREADS) == 0:
                if (thread / "comm").read_text().startswith("worker-"):
                    self.workers.add(int(thread.name))
            elif thread.exists():
                raise OSError(ctypes.get_errno(), "cannot trace the gateway")
        self.has_breakpoints = False

    def record(self, traffic: Callable[[], None]) -> list[Write]:
        self.set_breakpoints(True)
        writes = self.run(traffic)
        self.set_breakpoints(False)
        return writes

    def set_breakpoints(self, enabled: bool) -> None:
        self.has_breakpoints = enabled
        for address, first_byte in self.first_bytes.items():
            self.program.write(address, BREAKPOINT if enabled else first_byte)

    def run(self, traffic: Callable[[], None]) -> list[Write]:
        """Resumes the threads that stop until `traffic` returns."""
        writes = []
        with ThreadPoolExecutor() as executor:
            sending = executor.submit(traffic)
            while not sending.done():
                thread, status = os.waitpid(-1, ALL_THREADS | os.WNOHANG)
                if not os.WIFSTOPPED(status):
                    time.sleep(0.0001)
                elif status >> 8 == signal.SIGTRAP:
                    writes.append(self.pass_breakpoint(thread))
                else:
                    is_ptrace_event = status >> 16
                    ptrace(CONTINUE, thread, None, 0 if is_ptrace_event else os.WSTOPSIG(status))
            sending.result()
        return [write for write in writes if write.thread in self.workers]

    def pass_breakpoint(self, thread: int) -> Write:
        registers = (ctypes.c_uint64 * 27)()
        ptrace(GET_REGISTERS, thread, None, registers)
        registers[REGISTER["rip"]] -= len(BREAKPOINT)
        ptrace(SET_REGISTERS, thread, None, registers)

        address = registers[REGISTER["rip"]]
        operand = self.operands[address]
        target = operand.offset + (registers[REGISTER[operand.register]] if operand.register else 0)
        function = self.program.responsible_function(address, registers[REGISTER["rsp"]])

        self.program.write(address, self.first_bytes[address])
        ptrace(SINGLE_STEP, thread, None, None)
        os.waitpid(thread, ALL_THREADS)
        if self.has_breakpoints:
            self.program.write(address, BREAKPOINT)
        ptrace(CONTINUE, thread, None, None)
        return Write(thread, target % 2**64 // CACHE_LINE, function)
