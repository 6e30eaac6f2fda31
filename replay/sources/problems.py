"""Problems with the input: missing, damaged, unreachable or excluded journals.

No such problem stops the analysis. The remaining data is used, and every tool reports
the problems in the same way. Each has a code and a subject for programs, and a sentence
for users.
"""

from typing import Literal, TypeAlias

from regnal.bridges.error_text import without_errno
from regnal.messages.frozen import frozen

ProblemCode: TypeAlias = Literal[
    "place_unusable",
    "no_journal",
    "bundle_refused",
    "bundle_flawed",
    "bundle_says",
    "member_unreachable",
    "member_refused",
    "answer_cut_off",
    "stream_unusable",
    "stream_rubbish",
    "other_cluster",
    "other_group",
    "journal_mixed",
    "journal_joined",
    "journal_conflict",
    "journal_damaged",
    "log_damaged",
    "member_missing",
]
"""The codes in the order in which the problems can occur. docs/explain.md describes them."""


@frozen
class SourceProblem:
    """A problem with the input that makes the analysis incomplete."""

    code: ProblemCode
    subject: str
    """The member or the source that the problem concerns."""

    text: str
    """A sentence for the user that states the problem and what to do."""

    source_advice: str = ""
    """How to add a source that fills the gap, or an empty string. It is separate from
    `text` because not every command accepts sources.
    """

    def __str__(self) -> str:
        return without_errno("; ".join(filter(None, (self.text, self.source_advice))))
