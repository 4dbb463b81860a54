"""Hardware, models and calibrations that ship with the planner, by name."""
