"""Render the top of the page: the verdict, the key figures and the outage's phases."""

from collections.abc import Iterable

from regnal.replay.explain.causes import CAUSES
from regnal.replay.explain.clauses import (
    QUALIFIERS,
    describe_caveats,
    describe_standby_wait,
    join_clauses,
)
from regnal.replay.explain.data_loss import format_size
from regnal.replay.explain.report import Author, Loss, Outage, Phase, Story
from regnal.replay.explain.report_builder import OUTAGE_KINDS
from regnal.replay.rendering.html.markup import Content, Markup, join, tag
from regnal.replay.rendering.html.values import format_duration, render_time
from regnal.replay.rendering.outline import build_headline, describe_author


def render_header(report: Story) -> Markup:
    headline = join_clauses([build_headline(report)], report.leader or "")
    return tag(
        "header",
        tag("h1", headline),
        tag(
            "p",
            report.name,
            (" in cluster ", tag("b", report.cluster)) if report.scope else "",
            ", ",
            render_time(report.began, with_date=True),
            " ",
            tag("span", "UTC", class_="zone"),
            class_="when",
        ),
        tag("p", f"{report.verdict.sentence}.", class_="lead"),
        tag("p", _render_cause(report), class_="cause"),
        tag("dl", _render_figures(report), class_="figures"),
        class_=f"head {report.weight}",
    )


def render_phases(report: Story) -> Markup:
    """Render the outage's phases as a proportional bar and a table of durations."""
    total = sum(phase.seconds for phase in report.phases) or 1.0
    left = 0.0
    parts = []
    for number, phase in enumerate(report.phases):
        width = phase.seconds / total * 100
        parts.append(_render_phase_bar(phase, number, left, width))
        left += width
    return join(
        tag("svg", parts, class_="proportion", aria_hidden="true"),
        tag(
            "table",
            tag(
                "tbody",
                (
                    _render_phase_row(phase, number, total)
                    for number, phase in enumerate(report.phases)
                ),
            ),
            class_="durations",
        ),
    )


def _render_cause(report: Story) -> Iterable[Content]:
    verdict = report.verdict
    yield "cause "
    yield _render_code(verdict.cause)
    if verdict.root != verdict.cause:
        yield " after "
        yield _render_code(verdict.root)
    if verdict.hindrances:
        yield ", blocked by "
        yield [join(_render_code(one), " ") for one in verdict.hindrances]


def _render_code(cause: str) -> Markup:
    known = CAUSES.get(cause)
    title = f"shown by: {known.proof}" if known is not None else None
    return tag("code", cause, title=title)


def _render_figures(report: Story) -> Iterable[Markup]:
    if report.outage is not None:
        yield _render_outage(report, report.outage)
    elif report.source == "logs" or report.kind in ("commits_waited", "logins_failed"):
        caption = f"the {report.source} do not show it"
        yield _render_figure("no writes for", "unknown", caption, is_text=True)
    else:
        yield _render_figure("no writes for", "0 s", "writes were not interrupted")
    if report.loss is not None:
        yield _render_loss(report.loss)
    yield _render_leader(report)
    yield _render_author(report.author)


def _render_author(author: Author | None) -> Markup:
    if author is None:
        caption = "no request was recorded"
        return _render_figure("requested by", "none", caption, is_text=True)
    requester = author.username or author.address
    if requester is None:
        return _render_figure(
            "requested by", describe_author(author), author.what, is_text=True
        )
    return _render_figure(
        "requested by", requester, describe_author(author), is_text=True
    )


def _render_figure(
    name: str, value: Content, caption: Content, *, is_text: bool = False
) -> Markup:
    return tag(
        "div",
        tag("dt", name),
        tag("dd", value, class_="value words" if is_text else "value"),
        tag("dd", caption, class_="about"),
    )


def _render_outage(report: Story, outage: Outage) -> Markup:
    end: Content = (
        f"the end of the {report.source}"
        if outage.until is None
        else render_time(outage.until)
    )
    certainty = QUALIFIERS[outage.certainty]
    if outage.until is None:
        certainty = QUALIFIERS["at_least"]
    if outage.is_approximate:
        certainty += "about"
    return _render_figure(
        f"no writes for {certainty}".rstrip(),
        _with_units(format_duration(outage.seconds)),
        (
            render_time(outage.since),
            " to ",
            end,
            describe_caveats(outage, report.former),
            describe_standby_wait(outage),
        ),
    )


def _render_loss(loss: Loss) -> Markup:
    if loss.wal_bytes is None:
        amount = "no acknowledged commit" if loss.acknowledged == 0 else "unknown"
        return _render_figure("lost", amount, loss.sentence, is_text=True)
    name = f"WAL lost {QUALIFIERS[loss.certainty]}".rstrip()
    return _render_figure(
        name, _with_units(format_size(loss.wal_bytes)), _describe_transactions(loss)
    )


def _describe_transactions(loss: Loss) -> str:
    if loss.transactions is None:
        if loss.wal_bytes == 0:
            return "the new leader has all of the former leader's WAL"
        return "the number of lost transactions is unknown"
    acknowledged = (
        "" if loss.acknowledged is None else f", {loss.acknowledged} acknowledged"
    )
    return f"{loss.transactions} transactions{acknowledged}"


def _render_leader(report: Story) -> Markup:
    if report.outage is None or report.kind not in OUTAGE_KINDS:
        caption = (
            "there was no leader"
            if report.leader is None
            else f"{report.leader} was the leader"
        )
        return _render_figure("affected member", report.former, caption, is_text=True)
    caption = "" if report.timeline is None else f"on timeline {report.timeline}"
    if report.leader is None:
        value: Content = (report.former, " → ", tag("small", "none"))
    elif report.leader == report.former:
        value = report.former
        caption = f"leader before and after {caption}".rstrip()
    else:
        value = (report.former, " → ", report.leader)
    return _render_figure("leader", value, caption, is_text=True)


def _render_phase_bar(phase: Phase, number: int, left: float, width: float) -> Markup:
    return tag(
        "rect",
        tag("title", f"{_name(phase)}: {format_duration(phase.seconds)}"),
        class_=f"phase phase-{number}",
        x=f"{left:.3f}%",
        width=f"{width:.3f}%",
        height="100%",
    )


def _render_phase_row(phase: Phase, number: int, total: float) -> Markup:
    return tag(
        "tr",
        tag(
            "th",
            tag("svg", _render_swatch(number), class_="swatch", aria_hidden="true"),
            " ",
            tag("span", _name(phase), data_phase=number),
            scope="row",
        ),
        tag("td", format_duration(phase.seconds), class_="number"),
        tag("td", f"{phase.seconds / total:.1%}", class_="number share"),
        tag("td", phase.what),
    )


def _render_swatch(number: int) -> Markup:
    return tag("rect", class_=f"phase phase-{number}", width="100%", height="100%")


def _name(phase: Phase) -> str:
    return phase.code.replace("_", " ")


def _with_units(text: str) -> Content:
    """Render a quantity with large digits and small units."""
    return [
        part if part[:1].isdigit() else tag("small", f" {part} ")
        for part in text.split()
    ]
