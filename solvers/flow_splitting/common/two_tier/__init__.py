"""Structure of a leaf-spine step: its leaf pairs, their usable uplinks, and uniform spines."""
