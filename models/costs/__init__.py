"""What a transformer costs in FLOP, seconds and bytes, for every problem that prices one.

The functions are pure. Their numeric arguments, and the degrees of a `Layout`, may be numpy arrays
that broadcast. Stored results are verified with these formulas, so their values must not change.

`pricing` prices any model in any layout (cost model 2 of `heterogeneous_training`). `compute` and
`memory` price dense layers. `traffic` counts the bytes that the same formulas send.
"""
