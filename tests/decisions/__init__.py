"""Compare the decisions of the actors with those of an earlier commit."""
