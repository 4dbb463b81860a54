"""The parts of `evaluate`: `violations`, `metric_values` and `warnings`."""
