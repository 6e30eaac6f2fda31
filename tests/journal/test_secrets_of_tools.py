"""Secrets in the commands of backup and cloud tools reach no journal, export, log or reason."""

import gzip
import json
import logging
import shlex
import tarfile
from pathlib import Path

import pytest
from click.testing import CliRunner

from regnal.bridges.postgres.errors import OperationError
from regnal.cli.main import regnal
from regnal.configuration.log_format import LogFormatOptions, make_formatter
from regnal.configuration.problems import quote_value
from regnal.journal import encoding
from regnal.journal.encoding import json_bytes, mask_secrets
from regnal.journal.http_source import ServedJournal
from regnal.journal.paths import list_segments
from regnal.journal.verification import verify
from regnal.messages.cluster import MemberView
from regnal.messages.masking import SecretMask, find_masks, masked, masked_text
from regnal.messages.reasons import because
from regnal.messages.settings import ApplyDynamicConfiguration
from tests.journal.builders import Member
from tests.journal.test_peer_attestation import write
from tests.regnal.cli.ctl.runs import CONFIGURATION, Ctl, dcs_with

CANARY = "c4nary"

COMMANDS = [
    text.replace("§", CANARY)
    for text in (
        "PGBACKREST_REPO1_CIPHER_PASS=§ pgbackrest archive-push %p",
        "WALG_LIBSODIUM_KEY='§ §' wal-g wal-push %p",
        'AZURE_STORAGE_KEY="§ \\" §" wal-g wal-push %p',
        "PATH=/bin;FUTURE_TOOL_SEED=§\\ § tool",
        "export WALE_GPG=$'§ §'; wal-e wal-push %p",
        "A_KEY='§'\\''§ §' tool",
        "A_KEY=''§ §'' tool",
        "A_KEY='§ § (truncated",
        "A_KEY=$(echo § §) tool",
        "env 'WALG_PGP_KEY=§ §' wal-g",
        "env 'A_KEY=§ §' 'B_KEY=§ §' wal-g",
        'sh -c "A_KEY=§ wal-g" && logger "archived"',
        "[ -f %p ] && A_KEY=§ tool",
        "{ A_KEY=§ tool; }",
        "pgbackrest --repo1-s3-key=§ --repo1-s3-key-secret=§ --repo2-azure-key § x",
        "pgbackrest --repo1-cipher-pass '§ §' \"--repo1-gcs-key=§ §\"",
        "az storage blob upload --connection-string 'AccountName=a;AccountKey=§=='",
        "azcopy cp %p 'https://a.blob.example/c/%f?sv=2020&sig=§%3D'",
        "barman-cloud-wal-archive --endpoint-url https://id:§/§@§@s3.example b s %p",
        "aws configure set aws_secret_access_key § && aws s3 cp %p s3://b/%f",
        "aws s3 cp --sse-c-key § %p s3://b/%f",
        "rclone copy %p :s3,secret_access_key=§:b",
        "mc alias set s3 https://s3.example id § && mc cp %p s3/b",
        "sshpass -p § scp %p h:",
        "ipmitool -H h -U admin -P § power cycle",
        "/usr/bin/sshpass -p'§ §' rsync %p h:",
        "curl -T %p -u me:§ https://h/%f",
        "curl -sSu 'me:§ §' --proxy-user me:§ https://h/%f",
        "curl -H 'Authorization: Bearer §' -H \"Anything: §\" https://h/",
        "curl https://§@h/ https://hooks.example/T0/§AbCdEfGhIjKlMnOp",
        "openssl enc -aes-256-cbc -k § -pass pass:§ -in %p",
        "echo '§ §' | gpg --passphrase-fd 0 -c %p",
        "gpg --passphrase § -c %p <<< §",
        "lftp -u me,§ h",
        "smbclient //h/s -U me%§",
        "7z a -p§ %f.7z %p",
        "7zz a -p§ %f.7z %p",
        "aescrypt -e -p § %p",
        "ncftpput -u u -p § h /x %p",
        "obsutil cp %p obs://b -i=id -k=§",
        "gcloud storage cp --decryption-keys=§ gs://b/%f %p",
        "mc alias set --api S3v4 s3 https://s3.example id §",
        "etcdctl --user root:§ get x",
        "curl --json § https://h/",
        "ldapsearch -D x -w §",
        "snmptrap -v2c -c § h",
        "gpg --passphrase-file <(echo § §) -c %p",
        "psql -c 'ALTER ROLE x PASSWORD $a$§ $$ §$a$'",
        "psql 'host=h password=§;§&§'",
    )
]


def quotings(command: str) -> list[str]:
    escaped = command.replace("\\", "\\\\").replace('"', '\\"')
    return [command, f"sh -c {shlex.quote(command)}", f'ssh h "{escaped}"']


@pytest.mark.parametrize("command", COMMANDS)
def test_command_is_masked_alike_in_a_field_and_in_a_document(command: str) -> None:
    for text in quotings(command):
        assert CANARY not in masked_text(text), text
        record = json_bytes({"field": text, "config": json.dumps({"text": text})})
        written = mask_secrets(record)
        assert CANARY.encode() not in written, text
        shown = json.loads(written)
        assert json.loads(shown["config"])["text"] == shown["field"]
        assert mask_secrets(written) == written, text


@pytest.mark.parametrize(
    "option",
    [
        "ldapbindpasswd §",
        "ldapbindpasswd = §",
        "ldapbindpasswd:§",
        "ldapbindpasswd=§ § §=",
        'ldapbindpasswd "§ a=§"',
        "bindpw\t§",
        "radiussecrets §, §",
    ],
)
def test_secret_in_a_malformed_pg_hba_line_is_masked(option: str) -> None:
    line = f"host all all all ldap {option.replace('§', CANARY)} ldapport=389"
    record = json_bytes({"field": line, "config": json.dumps({"pg_hba": [line]})})
    written = mask_secrets(record)
    assert CANARY.encode() not in written
    assert written.count(b"ldapport=389") == 2
    assert mask_secrets(written) == written
    assert CANARY not in json.dumps(masked({"pg_hba": [line]}))


@pytest.mark.parametrize(
    "name", ["repo1-cipher-pass", "repo1-s3-key", "WALG_LIBSODIUM_KEY", "credentials"]
)
def test_option_of_a_replica_method_is_masked(name: str) -> None:
    section = {"method": {name: CANARY}}
    assert CANARY not in json.dumps(masked(section))
    assert CANARY not in SecretMask(b"key").mask_text(json.dumps(section))


@pytest.mark.parametrize(
    "text",
    [
        "test ! -f /archive/%f && cp -p %p /archive/%f",
        "pgbackrest --stanza=main --repo1-s3-key-type=auto archive-push %p",
        "WALG_S3_PREFIX=s3://bucket/main AWS_REGION=eu-west-1 wal-g wal-push %p",
        "pg_basebackup --no-password -X stream",
        "sshpass -e ssh host true",
        "host all all all password # not ldap",
        "host=h port=5432 passfile=/tmp/pgpass sslkey=/etc/a.key",
        "postgres://10.0.0.1:5432/postgres?sslmode=require",
        '{"slots": {"api_key": {"type": "physical"}}, "bypass": "x"}',
    ],
)
def test_harmless_text_is_unchanged(text: str) -> None:
    assert SecretMask(b"key").mask_text(text) == text


@pytest.mark.parametrize("kind", ["plain", "json"])
def test_log_is_masked(kind: str) -> None:
    error = OSError(COMMANDS[0])
    record = logging.makeLogRecord(
        {
            "name": "regnal.test",
            "msg": "restore_command: %s",
            "args": (COMMANDS[0],),
            "command": COMMANDS[0],
            "exc_info": (OSError, error, None),
        }
    )
    line = make_formatter(LogFormatOptions(type=kind)).format(record)
    assert line.count("archive-push") == 3
    assert CANARY not in line


def test_document_that_an_earlier_release_broke_is_masked() -> None:
    """That release replaced the backslash of an escaped quote instead of the value."""
    broken = f'{{"command": "A_KEY=x SECRET=***0a1b2c3d"{CANARY}\\" tool"}}'
    assert CANARY not in SecretMask(b"key").mask_text(broken)


@pytest.mark.parametrize("line", ["backup", "restore --latest --beside side"])
def test_unrecognized_archive_command_is_masked(tmp_path: Path, line: str) -> None:
    ctl = Ctl(tmp_path, dcs_with({"n1": None}))
    parameters = {"archive_command": f"A_KEY={CANARY} upload %p"}
    postgresql = {"data_dir": str(tmp_path), "parameters": parameters}
    ctl.configure({**CONFIGURATION, "name": "n1", "postgresql": postgresql})
    assert "`upload *** %p`" in ctl(*line.split()).output


def test_reason_is_masked() -> None:
    error = OperationError(because("CONNECTION_FAILED", error=COMMANDS[0]), COMMANDS[0])
    assert CANARY not in f"{error} {error.reason} {error.output}"


@pytest.fixture
def old_journal(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Two segments with secrets, as a release that did not recognize them wrote them."""
    with monkeypatch.context() as patch:
        patch.setattr(encoding, "mask_secrets", lambda content: content)
        member = Member(tmp_path / "journal").open()
        for command in COMMANDS[:2]:
            document = json.dumps({"archive_command": command})
            member.deliver(ApplyDynamicConfiguration(document=document))
            member.ledger.rotate("asked")
        member.ledger.close()
    return member.directory


def exported(journal: Path, *options: str) -> tuple[bytes, Path]:
    """Return the content of the bundle, and the directory of the unpacked journal."""
    bundle, target = journal.with_name("out.tar.gz"), journal.with_name("out")
    arguments = ["journal", "export", str(journal), "-o", str(bundle), *options]
    result = CliRunner().invoke(regnal, arguments)
    assert result.exit_code == 0, result.output
    CliRunner().invoke(regnal, ["journal", "unpack", str(bundle), str(target)])
    content = b""
    with tarfile.open(bundle) as archive:
        for entry in archive:
            file = archive.extractfile(entry)
            assert file is not None
            data = file.read()
            content += gzip.decompress(data) if entry.name.endswith(".gz") else data
    return content, target / "0001"


def test_export_of_an_old_journal_is_masked_and_verifies(old_journal: Path) -> None:
    content, unpacked = exported(old_journal)
    assert b"pgbackrest" in content
    assert CANARY.encode() not in content
    assert verify(unpacked).is_intact
    assert verify(unpacked).records == verify(old_journal).records


def test_masked_copy_is_not_reported_as_forged(old_journal: Path) -> None:
    """Another member saw a hash of the original. The second export copies the first."""
    parent = old_journal.parent
    write(parent, "pg2", {"pg1": str(verify(old_journal).head)})
    sources = [str(old_journal), str(parent / "pg2")]
    for name in ("first.tar.gz", "second.tar.gz"):
        bundle = str(parent / name)
        CliRunner().invoke(regnal, ["journal", "export", *sources, "-o", bundle])
        result = CliRunner().invoke(regnal, ["journal", "verify", bundle])
        assert result.exit_code == 0, result.output
        assert result.output.count("a copy with new hashes") == 1
        sources = [bundle]


def test_verbatim_export_keeps_the_chain(old_journal: Path) -> None:
    assert (
        verify(exported(old_journal, "--verbatim")[1]).head == verify(old_journal).head
    )


def test_masked_export_does_not_hide_damage(old_journal: Path) -> None:
    path = list_segments(old_journal)[0].path
    path.write_bytes(path.read_bytes().replace(b"archive-push", b"archive-pull"))
    content, unpacked = exported(old_journal)
    assert CANARY.encode() not in content
    found = [(one.what, one.first) for one in verify(unpacked).damages]
    assert found == [(one.what, one.first) for one in verify(old_journal).damages] != []


def test_old_journal_is_displayed_and_served_with_masks(old_journal: Path) -> None:
    served = ServedJournal(old_journal, lambda *_: False, lambda: 0, "test")
    outputs = [b"".join(served.lines(None, None, follow=False)).decode()]
    for option in ("--json", "--full"):
        arguments = ["journal", "show", str(old_journal), option]
        outputs.append(CliRunner().invoke(regnal, arguments).output)
    for output in outputs:
        assert "pgbackrest" in output
        assert CANARY not in output


@pytest.mark.parametrize("name", ["repo1-cipher-pass", "repo1-s3-key", "pwd"])
def test_secret_that_yaml_reads_as_a_number_is_masked(name):
    document = {"postgresql": {"pgbackrest": {name: 918273645, "process-max": 4}}}
    for text in (
        str(masked(document)),
        SecretMask(b"key").mask_text(json.dumps(document)),
    ):
        assert "918273645" not in text
        assert ": 4" in text


def test_invalid_configuration_value_with_a_password_is_not_quoted():
    line_read_as_mapping = {f'host all all all ldap ldapbindpasswd="{CANARY}': 'two"'}
    assert quote_value(line_read_as_mapping) == "the value"
    assert quote_value({"host": "all"}) == "{'host': 'all'}"


@pytest.mark.parametrize(
    "text",
    [
        '{"private_key_fingerprint": "§"}',
        '{"cluster_key": "§"}',
        "curl '-u' 'a:§'",
        "curl\t-u a:§",
        "curl\r-u a:§",
        pytest.param(f"https://u:§{'a' * 2100}@h", id="long password"),
        r'{"a": "https:\/\/u:§@h"}',
        r'{"a": "SEED\u003d§"}',
    ],
)
def test_the_quick_check_skips_no_text_that_a_rule_masks(text: str) -> None:
    record = json_bytes({"document": text.replace("§", CANARY)})
    assert CANARY.encode() not in mask_secrets(record)


def test_the_fields_of_a_member_do_not_make_every_snapshot_slow_to_mask() -> None:
    assert not SecretMask(b"").may_be_needed(json_bytes(list(MemberView.model_fields)))


def test_text_of_an_extensions_parameter_is_not_shown():
    harmless = {"auto_explain.log_min_duration": "250ms", "timezone": "UTC"}
    shown = masked({"parameters": {"anon.salt": "pepper", **harmless}})

    assert shown == {"parameters": {"anon.salt": "***", **harmless}}
    assert list(find_masks(shown)) == [("parameters", "anon.salt")]
