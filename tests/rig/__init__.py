"""The code that the test suites share: starting nodes, waiting for them, and installing clients.

Python finds modules beside the program that it runs, so each directory of programs has a symbolic link `rig.py` to this file.
"""
from pathlib import Path

# Makes the module a package when it is imported through such a link.
__path__ = [str(Path(__file__).resolve().parent)]

from rig.processes import free_port, is_open, listens, start, write_properties
from rig.waiting import Failure, TimedOut, until

__all__ = ["Failure", "TimedOut", "free_port", "is_open", "listens", "start", "until", "write_properties"]
