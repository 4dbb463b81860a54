"""`planner serve`: the planner over HTTP, and its page.

The server process stores and schedules jobs (`jobs`, `runner`) and speaks HTTP (`app`, `guard`,
`routes`). Code that reads an instance (`intake`, `solves`, `studies`) is called in a worker process
under a deadline (`errands`), so that no request can hang the server or fill its memory.
"""
