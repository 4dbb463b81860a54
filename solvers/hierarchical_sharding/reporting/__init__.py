"""The detailed report on a plan, for exports and plots; `report` assembles the other modules."""
