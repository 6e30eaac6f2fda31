"""The files and servers of a restore. `regnalctl restore` and `backup --verify` drive them."""
