"""Everything that exports say of a plan beside its objective."""
