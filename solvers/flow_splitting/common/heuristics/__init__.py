"""Packing flows into parallel links with few splits."""
