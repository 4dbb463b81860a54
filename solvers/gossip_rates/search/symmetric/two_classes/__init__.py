"""Graphs with two classes of equivalent edges. Read `detection`, then `best_share`."""
