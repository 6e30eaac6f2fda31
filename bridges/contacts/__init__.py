"""Check the DCS servers and the other members, for the verdict."""
