"""Networks as other programs describe them, turned into the topologies of an instance."""
