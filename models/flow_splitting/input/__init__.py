"""The workload as a user writes it (`workload.py`), and the expansion of its fields into flows.

`former` holds the switches that keep earlier releases' behaviour.
"""
