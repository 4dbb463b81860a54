"""Conversions between kinds of plan, and what a plan implies: subflows, next hops and hashing."""
