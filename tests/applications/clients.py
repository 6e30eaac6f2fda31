"""Read the output of a client program.

Each program in `programs/` runs three clients, which try again 50 ms after an error. The
busy one commits every 50 ms, the waiting one commits once and then runs an endless
statement, and the new one takes a connection for each commit. Each line of the output has
the kind, the monotonic time, and the server that committed or else the error.
"""

from dataclasses import dataclass
from pathlib import Path

KINDS = ("busy", "waiting", "new")

TABLE = "CREATE TABLE beat (server text DEFAULT current_setting('lab.member', true))"


@dataclass(frozen=True)
class Clients:
    output: Path

    def first_commit(self, kind: str, member: str, since: float) -> float | None:
        """Return the time of the client's first commit on the member, if there is one."""
        outcomes = self._outcomes(kind, since)
        return next((at for at, outcome in outcomes if outcome == member), None)

    def commits(self, kind: str) -> list[float]:
        """Return the times of all of the client's commits."""
        outcomes = self._outcomes(kind, 0.0)
        return [at for at, outcome in outcomes if not outcome.startswith("error")]

    def errors(self, kind: str, since: float) -> list[str]:
        outcomes = self._outcomes(kind, since)
        return [outcome for _, outcome in outcomes if outcome.startswith("error")]

    def _outcomes(self, kind: str, since: float) -> list[tuple[float, str]]:
        *lines, _ = self.output.read_text().split("\n")
        rows = [line.split("|", 2) for line in lines if line.startswith(f"{kind}|")]
        return [(float(at), outcome) for _, at, outcome in rows if float(at) >= since]
