"""Readers of the files that Slurm writes and reads."""
