"""What is said of a solved plan: its `headline`, its `explanation`, and `advice` on changes."""
