"""Readers of graphs: a topology with its links, its nodes, and the layout of networkx."""
