"""Compare incident reports with what happened in the simulator."""
