"""`GET /patroni?now`: how far this member is at this moment.

Other members ask it before a race.  What we saw at the last heartbeat would be wrong of a
server that has stood still since: it may have more, and confirmed it (KNOW-01).
"""

from regnal.actors.rest.answers import Moment, answer_document, forget, wait
from regnal.actors.rest.document import status_document
from regnal.actors.rest.state import Rest, StatusWanted
from regnal.actors.rule_list import Conclusion
from regnal.messages.base import Message
from regnal.messages.candidacy import CandidacyJudged
from regnal.messages.postgres import ObservePostgres, PostgresObserved
from regnal.messages.requests import StatusAsked


def look_before_the_answer(
    rest: Rest, asked: StatusAsked, moment: Moment
) -> Conclusion[Rest]:
    waiting = wait(rest, StatusWanted(asked.request))
    if _has_given_way(rest):
        return _tell(waiting)
    return Conclusion(waiting, (ObservePostgres(),))


def tell_what_was_seen(
    rest: Rest, observed: PostgresObserved, moment: Moment
) -> Conclusion[Rest]:
    return _tell(rest)


def tell_that_we_gave_way(
    rest: Rest, judged: CandidacyJudged, moment: Moment
) -> Conclusion[Rest]:
    return _tell(rest) if _has_given_way(rest) else Conclusion(rest)


def _has_given_way(rest: Rest) -> bool:
    """WAIT-05: a server that was killed on a disk that hangs never answers a look, and the
    race for its place would wait for that."""
    return rest.stands_aside and rest.phase == "stopping"


def _tell(rest: Rest) -> Conclusion[Rest]:
    said: list[Message] = []
    for waiting in rest.pending:
        if isinstance(waiting, StatusWanted):
            said.append(answer_document(waiting.request, status_document(rest)))
            rest = forget(rest, waiting.request)
    return Conclusion(rest, tuple(said))
