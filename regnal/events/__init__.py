"""Public events, the stable interface to which other systems can subscribe."""
