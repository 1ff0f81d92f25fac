"""The fixture `kafka`, which pytest finds through the package's entry point."""

import sys
from collections.abc import Iterator
from typing import Any

import pytest

from . import Broker


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "kafka(**settings): configures the fixture `kafka` with the arguments of Broker")


@pytest.fixture
def kafka(request: pytest.FixtureRequest) -> Iterator[Broker]:
    """A new broker for each test. The marker `kafka` takes the arguments of `milena_kafka.Broker`, and the closest one wins."""
    arguments: dict[str, Any] = {}
    for marker in request.node.iter_markers("kafka"):
        if marker.args:
            raise TypeError('the marker `kafka` takes only keyword arguments, such as topics=["orders"]')
        arguments = {**marker.kwargs, **arguments}
    with Broker(**arguments) as broker:
        yield broker
    # pytest shows this if the test has failed.
    sys.stderr.write(broker.log())
