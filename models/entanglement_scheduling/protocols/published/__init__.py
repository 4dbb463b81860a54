"""The protocol search of Skrzypczyk and Wehner (arXiv 2111.13124).

`search` divides a chain down to a `single_link`. It builds `trees` that meet the fidelity
`targets`, and `mapping` schedules them.
"""
