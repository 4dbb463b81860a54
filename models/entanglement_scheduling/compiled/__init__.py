"""The parts of the view: the input with nodes as indices, and with times in slots.

Read `network` and `demands`, or `traffic` for random requests. `periods` converts rates that count
attempts, and `lanes` those that count delivered pairs. A `shape` says when qubits are held.
"""
