"""The input schema: `fields` combines `topology`, `hardware` and `workload`.

`former` holds the switches that keep earlier releases' behaviour.
"""
