"""Simple routing rules that several searches and baselines use.

`construction`, `list_scheduling` and `ethereal_rule` give first routes, and `repair` relieves
overloaded links. `mcnaughton` packs flows into parallel links with few splits.
"""
