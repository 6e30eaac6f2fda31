"""The place of a roll's record in the dynamic configuration."""

ROLL_KEY = "roll"
