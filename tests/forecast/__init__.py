"""Compare the verdict's forecast with what follows the loss of the leader's host."""
