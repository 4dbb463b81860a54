"""Standing reservations: each demand keeps its memories, and routers swap as soon as they can."""
