"""The flows and paths of a network as arrays, of which a view is made.

`traffic.py` has the flows of a step, and `routes.py` numbers the paths and links of a fabric.
`workload_steps.py` turns a workload into steps, with `listed_flows.py`, `collective_steps.py` and
`training_steps.py`. `host_graph.py`, `scale_up.py` and `striping.py` then adapt the flows to a
graph with hosts, to servers and to planes.
"""
