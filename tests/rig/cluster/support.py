"""What every scenario uses: its context, its outcomes and waiting with a deadline."""
import argparse
import contextlib
import random
from pathlib import Path
from typing import TYPE_CHECKING

from rig import Failure as Failure
from rig import TimedOut as TimedOut
from rig import until as wait_for  # noqa: F401

if TYPE_CHECKING:
    from rig.cluster.nodes import Program

TESTS = Path(__file__).resolve().parents[2]
# For anything that should happen. Generous, because tests share two cores with three nodes and their clients.
TIMEOUT_SECONDS = 60.0


class Skipped(Exception):
    """This host cannot run the scenario."""


class Context(contextlib.ExitStack):
    """The inputs of one scenario. Whatever is entered into it is cleaned up when the scenario ends."""

    def __init__(self, program: "Program", directory: Path, arguments: argparse.Namespace) -> None:
        super().__init__()
        self.program, self.directory, self.arguments = program, directory, arguments
        self.random = random.Random(arguments.seed)
        self.skipped_parts = 0

    def skip_part(self, name: str, reason: str) -> None:
        print(f"skip {name}: {reason}")
        self.skipped_parts += 1


def check(condition: object, message: str) -> None:
    if not condition:
        raise Failure(message)
