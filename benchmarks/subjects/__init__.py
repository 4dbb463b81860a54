"""The benchmark subjects, by topic."""
