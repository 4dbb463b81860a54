"""The tables as of commit 7fda8d9, whose results store only names. Never edit these files."""
