"""The parts of `evaluate`: `violations`, `metric_values` and `warnings`.

`metric_values` collects the modules `..._metrics`, and `warnings` runs the checks of
`input_warnings` and `plan_warnings`.
"""
