"""The cost model of a transformer in FLOP, seconds and bytes, which several problems share.

The functions are pure. Their numeric arguments, and the degrees of a `Layout`, may be numpy arrays
that broadcast. Stored results are verified with these formulas, so their values must not change.

Start with `pricing`, which gives the time and memory of any model in any layout (cost model 2 of
`heterogeneous_training`). It adds up the terms of `passes`, `state` and `activations`. `compute`
and `memory` are a simpler model of dense layers. `traffic` counts the bytes that GPUs send.
"""
