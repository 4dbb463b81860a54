"""What `instance` reports about its fields: the errors of `checks`, and `unused` fields."""
