"""`regnal journal verify`, `export` and `unpack`: check the integrity of journals and
transfer them as bundles.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack
from datetime import UTC, datetime
from importlib.metadata import version
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

import click
from pydantic_core import to_json

from regnal.cli.analysis.journal_filter import (
    EXIT_DAMAGED,
    JournalNotReadable,
    json_option,
    parse_head_options,
)
from regnal.cli.analysis.sources import (
    SOURCES_HELP,
    SourceOptions,
    open_sources,
    print_source_warnings,
    source_options,
)
from regnal.cli.progress import show_progress
from regnal.journal.appender import ChainHead
from regnal.journal.bundle_extract import BundleRejected, unpack_bundle
from regnal.journal.bundle_manifest import Manifest
from regnal.journal.bundle_output import BundleInput, BundleMetadata, write_bundle
from regnal.journal.ending import JournalEnd
from regnal.journal.masked_copy import has_secrets, write_masked_copy
from regnal.journal.peer_attestation import (
    Attestation,
    collect_attestations,
    ignore_late_attestations,
)
from regnal.journal.reader import JournalWindow
from regnal.journal.verification import VerificationResult, verify
from regnal.replay.sources.journal_set import JournalSet, MemberJournal


class JournalCheck(NamedTuple):
    """The result of verifying one journal."""

    journal: MemberJournal
    result: VerificationResult
    attestations: Mapping[ChainHead, Attestation]
    """The record numbers and hashes of this journal that other members recorded."""


@click.command("verify", epilog=SOURCES_HELP)
@source_options
@click.option(
    "--witness",
    "witnesses",
    callback=parse_head_options,
    metavar="NUMBER:HASH",
    multiple=True,
    help=(
        "The number and hash of a record that the journal must contain, "
        "such as journal_head from the member's key in the DCS "
        "(repeatable)."
    ),
)
@json_option
@click.pass_context
def verify_command(
    context: click.Context,
    /,
    witnesses: tuple[ChainHead, ...],
    as_json: bool,
    **options: Any,
) -> None:
    """Verify the hash chain, to detect altered or missing records.

    With --since and --until, only the journal files that overlap that period are checked.

    Each record's hash covers the previous record, so the number and hash of one record
    vouch for the whole journal up to it. The journal is also compared with such pairs
    that were saved elsewhere: in the manifest of an exported archive, and in the journals
    of other members. This detects a journal that was truncated or completely rewritten.

    A journal whose start or end cannot be confirmed is reported as "unaltered", not as "whole".

    Exit status: 0 intact, 1 damaged, truncated or only partly readable, 2 no readable
    journal.

    \b
    Examples:
      regnal journal verify /var/lib/postgresql/15/main.journal
      regnal journal verify DIR --witness 81233:6bb0bd0ef508ec10b2a2885a59e34fda
      regnal journal verify incident-4711.tar.gz
      regnal journal verify http://10.0.0.7:8008 --since 1h
    """
    sources = SourceOptions(**options)
    with open_sources(sources, every=True) as case:
        print_source_warnings(case)
        checks = _verify_all(case, witnesses, sources)
    if as_json:
        click.echo(to_json(list(map(_to_json, checks)), indent=2))
    else:
        for check in checks:
            click.echo("\n".join(_report_lines(check, is_alone=len(checks) == 1)))
    is_complete = not any(problem.code in INCOMPLETE_CODES for problem in case.problems)
    if not is_complete or not all(check.result.is_whole for check in checks):
        context.exit(EXIT_DAMAGED)


INCOMPLETE_CODES = frozenset(
    {
        "place_unusable",
        "no_journal",
        "bundle_refused",
        "bundle_flawed",
        "member_unreachable",
        "member_refused",
        "answer_cut_off",
        "stream_unusable",
        "stream_rubbish",
        "journal_mixed",
    }
)
"""Problem codes which mean that part of the requested data was not verified."""


@click.command("export", epilog=SOURCES_HELP)
@source_options
@click.option(
    "-o",
    "--output",
    type=click.Path(dir_okay=False, path_type=Path),
    required=True,
    help="The bundle to write, such as incident.tar.gz.",
)
@click.option(
    "--verbatim",
    is_flag=True,
    help="Keep the original hashes, and any secrets that an earlier release wrote.",
)
@json_option
def export_command(output: Path, verbatim: bool, as_json: bool, **options: Any) -> None:
    """Export journals to a single archive, called a bundle.

    The bundle's manifest lists the number and hash of each journal's last record, with
    which `regnal journal verify` detects later changes. It also lists each member's
    configuration, versions and daemon starts, and anything that could not be collected.
    Passwords in the configuration are masked; names, addresses and settings are not.
    With --since and --until, only the journal files that overlap that period are exported.

    \b
    Examples:
      regnal journal export /var/lib/postgresql/15/main.journal -o pg1.tar.gz
      regnal journal export http://127.0.0.1:8008 --since 2h -o incident-4711.tar.gz
    """
    sources = SourceOptions(**options)
    with open_sources(sources, every=True) as case:
        print_source_warnings(case)
        manifest = _write_export(output, case, sources, verbatim=verbatim)
    if as_json:
        click.echo(manifest.model_dump_json(indent=2))
        return
    for journal in manifest.journals:
        state = END_DESCRIPTIONS[journal.end or "unknown"][0].lower()
        if not journal.is_whole and journal.end != "truncated":
            state = "damaged"
        click.echo(
            f"{journal.member or journal.folder}: {journal.records} records, {state}"
        )
    click.echo(f"Written: {output} ({output.stat().st_size} bytes)")


@click.command("unpack")
@click.argument("bundle", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.argument("target", type=click.Path(file_okay=False, path_type=Path))
@json_option
@click.pass_context
def unpack_command(
    context: click.Context, bundle: Path, target: Path, as_json: bool
) -> None:
    """Unpack a bundle into TARGET and verify it.

    Exit status: 0 complete and unaltered, 1 partly missing or altered (the rest is
    unpacked), 2 not a bundle.

    \b
    Example:
      regnal journal unpack incident-4711.tar.gz incident && regnal journal ls incident
    """
    try:
        with show_progress() as progress:
            unpacked = unpack_bundle(bundle, target, progress)
    except BundleRejected as error:
        raise JournalNotReadable(str(error)) from error
    except OSError as error:
        raise JournalNotReadable(
            f"cannot unpack into {target}: {error.strerror}"
        ) from error
    for defect in unpacked.defects:
        click.echo(f"Warning: {defect.text}", err=True)
    manifest = unpacked.manifest
    if as_json and manifest is not None:
        click.echo(manifest.model_dump_json(indent=2))
    else:
        members = {j.folder: j.member for j in manifest.journals} if manifest else {}
        for folder in sorted(unpacked.folders):
            click.echo(f"{target / folder}: {members.get(folder) or 'unknown member'}")
    if unpacked.defects:
        context.exit(EXIT_DAMAGED)


def _verify_all(
    case: JournalSet, heads: tuple[ChainHead, ...], options: SourceOptions
) -> list[JournalCheck]:
    """Verify every journal, including against the record numbers and hashes that the
    other members recorded for it. Raise JournalNotReadable on a read error.
    """
    window = JournalWindow(since=options.since, until=options.until)
    try:
        # Collect the heads first. A live journal can only grow afterward, so no
        # collected head can be beyond its end.
        attestations = collect_attestations(
            [one.directory for one in case.journals], window
        )
    except OSError as error:
        raise JournalNotReadable(f"cannot read a journal: {error}") from error
    return [
        _verify_journal(
            journal,
            heads,
            attestations.get(journal.identity, ()),
            window,
        )
        for journal in case.journals
    ]


def _verify_journal(
    journal: MemberJournal,
    heads: tuple[ChainHead, ...],
    others: Sequence[Attestation],
    window: JournalWindow,
) -> JournalCheck:
    """Verify the hash chain of one journal. Raise JournalNotReadable on a read error.

    The chain must contain the record numbers and hashes that the user supplied
    (`heads`), that the bundle's manifest lists, and that other members recorded
    (`others`).
    """
    manifest_heads = () if journal.attested_head is None else (journal.attested_head,)
    if journal.is_masked_copy:
        others = ()  # They saw the hashes of the original.
    try:
        with show_progress() as progress:
            result = verify(
                journal.directory,
                (
                    *heads,
                    *manifest_heads,
                    *(attestation.head for attestation in others),
                ),
                window,
                lambda done: progress(f"checking {journal.member}", done, None),
            )
    except OSError as error:
        raise JournalNotReadable(f"cannot read {journal.origin}: {error}") from error
    attestations = {attestation.head: attestation for attestation in others}
    peer_only = [
        attestations[head] for head in attestations.keys() - {*heads, *manifest_heads}
    ]
    return JournalCheck(
        journal, ignore_late_attestations(result, peer_only), attestations
    )


def _write_export(
    output: Path, case: JournalSet, options: SourceOptions, *, verbatim: bool
) -> Manifest:
    """Write the bundle and return its manifest. Raise JournalNotReadable on an I/O
    error.
    """
    metadata = BundleMetadata(
        made_at=datetime.now(UTC).isoformat(timespec="seconds"),
        made_by=f"regnal {version('regnal')}",
        window=JournalWindow(since=options.since, until=options.until),
        problems=tuple(map(str, case.problems)),
    )
    try:
        with ExitStack() as copies:
            contents = [
                _bundle_input(journal, metadata.window, copies, verbatim=verbatim)
                for journal in case.journals
            ]
            with show_progress() as progress:
                return write_bundle(output, contents, metadata, progress)
    except OSError as error:
        reason = error.strerror or str(error)
        raise JournalNotReadable(f"cannot write {output}: {reason}") from error


def _bundle_input(
    journal: MemberJournal, window: JournalWindow, copies: ExitStack, *, verbatim: bool
) -> BundleInput:
    """Return the journal, or a masked copy if it contains secrets. Raises OSError."""
    origin, configuration = journal.origin, journal.configuration
    if verbatim or not has_secrets(journal.directory, window):
        return BundleInput(
            journal.directory, origin, configuration, journal.is_masked_copy
        )
    copy = Path(copies.enter_context(TemporaryDirectory(prefix="regnal-export-")))
    write_masked_copy(journal.directory, copy)
    click.echo(
        f"Warning: the journal of {journal.member} contains possible secrets that an earlier "
        "release did not mask. The bundle has a masked copy with new hashes, which other "
        "journals cannot confirm. Use --verbatim to export the original.",
        err=True,
    )
    return BundleInput(copy, origin, configuration, is_masked_copy=True)


def _report_lines(check: JournalCheck, *, is_alone: bool) -> Iterator[str]:
    result, origin = check.result, check.journal.origin
    name = result.member or "unknown member"
    if not result.records:
        yield f"{name}: no record can be read  ({origin})"
    else:
        state, end = END_DESCRIPTIONS[result.end]
        if result.end == "unknown":
            end += ADD_JOURNALS_ADVICE if is_alone else ADD_WITNESS_ADVICE
        if result.is_start_missing and state == "whole":
            state = "unaltered"
        state = state if result.is_intact else "DAMAGED"
        yield (
            f"{name}: {state}, {result.records} records ({result.first} to "
            f"{result.head.number}) in {result.segments} segments  ({origin})"
        )
        if result.is_start_missing:
            yield (
                f"  start    records 1 to {result.first - 1} are missing, and no record "
                "shows that retention removed them"
            )
        yield f"  head     {result.head}"
        if not result.contradicted:
            yield f"  end      {end}"
    if check.journal.is_masked_copy:
        yield "  masked   a copy with new hashes; not compared with other members' journals"
    if result.gaps:
        yield f"  gaps     {result.gaps}, {result.lost} records were never written"
    for expired in result.expired:
        yield f"  expired  {expired.first} to {expired.last}"
    for damage in result.damages:
        if damage.what != "dependent":
            yield f"  {damage.what:<11}{damage}"
    if dependent := [one.first for one in result.damages if one.what == "dependent"]:
        yield (
            f"  dependent  {len(dependent)} of the records from {dependent[0]} to "
            f"{dependent[-1]} cannot be read: they repeat text that is not available"
        )
    confirmed = [
        check.attestations[head]
        for head in result.confirmed
        if head in check.attestations
    ]
    if confirmed:
        by = ", ".join(sorted({attestation.seen_by for attestation in confirmed}))
        yield f"  seen     by {by}: {len(confirmed)} recorded heads are in this chain"
    for head in result.contradicted:
        attestation = check.attestations.get(head)
        by = (
            f" of {attestation.seen_by}, at {attestation.seen_at},"
            if attestation
            else ""
        )
        is_beyond = head.number > result.head.number
        yield f"  denied   the witness {head}{by} " + (
            "is beyond its end: the journal was truncated, or this copy is older"
            if is_beyond
            else "is not in this chain"
        )


END_DESCRIPTIONS: dict[JournalEnd, tuple[str, str]] = {
    "closed": ("whole", "closed by the daemon"),
    "live": ("whole", "a daemon is writing this journal"),
    "truncated": (
        "TRUNCATED",
        "cut off, by a crash, an incomplete copy or a modification",
    ),
    "unknown": ("unaltered", "unknown: later records may be missing. "),
}
"""The verdict on a journal with intact records, and the description of its end."""

ADD_JOURNALS_ADVICE = "To check, add the journals of the other members, or --witness"
ADD_WITNESS_ADVICE = "To check, pass a head that you saved to --witness"


def _to_json(check: JournalCheck) -> dict[str, Any]:
    result = check.result
    return {
        "journal": check.journal.origin,
        "member": result.member,
        "is_whole": result.is_whole,
        "is_start_missing": result.is_start_missing,
        "end": result.end,
        "is_masked_copy": check.journal.is_masked_copy,
        "records": result.records,
        "segments": result.segments,
        "first": result.first,
        "head": str(result.head),
        "gaps": result.gaps,
        "lost": result.lost,
        "expired": [expired._asdict() for expired in result.expired],
        "damages": [
            {**damage._asdict(), "segment": damage.segment.name}
            for damage in result.damages
        ],
        "confirmed": list(map(str, result.confirmed)),
        "denied": list(map(str, result.contradicted)),
    }
