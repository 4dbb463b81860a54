"""Advice beside a training plan. It solves other instances, and never replaces the answer."""
