"""The one answer to whether a cluster is safe. `judge.judge_cluster` gives it, and is pure."""
