"""Read the logs of Patroni and PostgreSQL, and put their events on one time axis."""
