"""Layer graphs in Piper's model: `costs` evaluates a plan, `exhaustion` verifies a bound."""
