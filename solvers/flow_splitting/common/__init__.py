"""What all methods share. Read `search_state`, `fabric_state`, `subflows`, then `answer`."""
