"""Bottleneck analysis: the links that determine the time of a step; start at `diagnosis.py`."""
