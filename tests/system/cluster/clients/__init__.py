"""The client programs of the scenarios and benchmarks, and the code that drives them."""
from pathlib import Path

SOURCES = Path(__file__).parent
