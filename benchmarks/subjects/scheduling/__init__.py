"""Scheduling of projects, jobs and robots."""
