"""Analysis commands: journal, explain, events, trace, replay and simulate."""
