"""Find and explain the incidents in the logs that `regnal.replay.logs` has read."""
