"""The scenarios of `run`. `scenarios.py` lists them."""
