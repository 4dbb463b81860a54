"""What a person reads: the question, explanations, tables, metrics and advice on engines."""
