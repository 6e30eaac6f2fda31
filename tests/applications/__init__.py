"""The recipes of docs/applications.md, run against a cluster in the fault lab."""
