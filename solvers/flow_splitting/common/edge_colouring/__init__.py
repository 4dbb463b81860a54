"""Edge colouring of bipartite multigraphs, which routes equal flows on a Clos fabric.

Vertices are sending and receiving leaves, edges are flows, and colours are spines.
`euler_splits.py` has the balanced splits from which `equitable.py` builds a colouring.
"""
