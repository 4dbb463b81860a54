"""The `headline` of an answer, and the detailed `report`, which assembles the other modules."""
