"""The record of what a primary's clients and standbys experience, without the I/O."""
