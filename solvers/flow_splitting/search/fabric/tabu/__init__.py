"""Tabu search on the routes of subflows: the loop is in `search`, its moves in `placement`."""
