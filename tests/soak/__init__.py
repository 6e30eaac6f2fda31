"""`make soak`: simulations with new seeds, and the runs that once failed."""
