"""The ranks, hosts and networks of a plan, and the script that starts it."""
