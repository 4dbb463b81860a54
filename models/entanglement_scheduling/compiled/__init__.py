"""The compiled input, from which the `View` is built: nodes are indices, and times are slots.

Start with `network` and `demands`, or with `traffic` for random requests. `periods` converts rates
that count attempts into periods, and `lanes` converts rates that count delivered pairs into
parallel copies of a protocol. A `shape` says when a protocol holds which qubits.
"""
