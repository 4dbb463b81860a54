"""Concurrent jobs: the plan whose last job ends soonest in a replay.

`method.py` searches each group of jobs with `group_search.py`, and joins their plans.
`candidates.py` makes the starting plans, `movable.py` lets their subflows change paths, and
`replays.py` simulates and ranks them.
"""
