"""Path formulations on a fabric: the flow LP by `column_generation`, and a `milp`."""
