"""The checks of files and of the kernel (CHECK-01)."""

import os
import time
from pathlib import Path

import pytest

from regnal.bridges.checks.certificates import CertificateUse, check_certificates
from regnal.bridges.checks.disks import judge_volume
from regnal.bridges.checks.huge_pages import check_huge_pages
from tests.servers.certificates import make_certificates

HOUR = 3600
GIB_IN_BLOCKS = 1 << 18


@pytest.mark.parametrize(
    ("hours", "host", "codes"),
    [
        (0, "127.0.0.1", []),
        (0, None, []),
        (0, "SERVER", []),  # the common name counts if there is no DNS name
        (0, "127.0.0.2", ["CERTIFICATE_NAME_MISSING"]),
        (20, None, ["CERTIFICATE_EXPIRES"]),
        (25, None, ["CERTIFICATE_EXPIRED"]),
        (-2, None, ["CERTIFICATE_NOT_YET_VALID"]),
    ],
)
def test_certificate_is_checked_once_for_its_dates_and_name(
    tmp_path, hours, host, codes
):
    file, _ = make_certificates(tmp_path).server
    uses = [CertificateUse(file, host), CertificateUse(file)]
    risks, _ = check_certificates(uses, time.time() + hours * HOUR)
    assert [risk.code for risk in risks] == codes


def test_next_round_finds_a_certificate_as_it_expires(tmp_path):
    uses, now = [CertificateUse(make_certificates(tmp_path).server[0])], time.time()
    _, valid_for = check_certificates(uses, now)
    (before,), _ = check_certificates(uses, now + valid_for - 1)
    (after,), _ = check_certificates(uses, now + valid_for + 0.001)
    assert (before.code, after.code) == ("CERTIFICATE_EXPIRES", "CERTIFICATE_EXPIRED")


def test_file_that_is_no_certificate_does_not_stop_the_check(tmp_path):
    file, key = make_certificates(tmp_path).server
    uses = [CertificateUse(one, "db") for one in (tmp_path / "none", key, file)]
    (risk,), _ = check_certificates(uses, time.time())
    assert str(file) in risk.text


@pytest.mark.parametrize(
    ("size_gib", "free_gib", "inodes", "free_inodes", "codes"),
    [
        (100, 11, 100, 11, []),
        (100, 9, 100, 11, ["DISK_SPACE_LOW"]),
        (9000, 60, 0, 0, []),
        (100, 11, 100, 9, ["INODES_LOW"]),
    ],
)
def test_volume_is_low_below_a_tenth(size_gib, free_gib, inodes, free_inodes, codes):
    blocks = size_gib * GIB_IN_BLOCKS, 0, free_gib * GIB_IN_BLOCKS
    found = os.statvfs_result((4096, 4096, *blocks, inodes, 0, free_inodes, 0, 255))
    assert [risk.code for risk in judge_volume(Path("/data"), found)] == codes


@pytest.mark.parametrize(
    ("setting", "total", "surplus", "on_demand", "is_missing"),
    [
        ("on", 70, 0, 0, False),
        ("on", 70, 10, 0, True),
        ("on", 0, 0, 70, False),
        ("try", 0, 0, 0, False),
    ],
)
def test_required_huge_pages_must_outlast_the_running_server(
    tmp_path, setting, total, surplus, on_demand, is_missing
):
    pool = tmp_path / "hugepages-2048kB"
    pool.mkdir()
    for name, count in (
        ("nr", total),
        ("surplus", surplus),
        ("nr_overcommit", on_demand),
    ):
        (pool / f"{name}_hugepages").write_text(f"{count}\n")
    settings = {
        "huge_pages": setting,
        "huge_page_size": "2048",
        "shared_buffers": "16384",
        "block_size": "8192",
    }
    assert bool(list(check_huge_pages(settings, {}, tmp_path))) == is_missing


@pytest.mark.parametrize(
    ("in_files", "needed"),
    [
        ({}, 72),
        ({"shared_buffers": "128MB"}, 72),
        ({"shared_buffers": "2GB"}, 1047),
        ({"shared_buffers": "262144"}, 1047),
        ({"shared_buffers": "16MB"}, 9),
        ({"shared_buffers": "much"}, 72),
        ({"shared_buffers": "2GB", "huge_page_size": "1GB"}, 3),
    ],
)
def test_pending_parameters_decide_the_number_of_huge_pages(tmp_path, in_files, needed):
    for pool in (tmp_path / "hugepages-2048kB", tmp_path / "hugepages-1048576kB"):
        pool.mkdir()
        for name in ("nr", "surplus", "nr_overcommit"):
            (pool / f"{name}_hugepages").write_text("0\n")
    current = {
        "huge_pages": "on",
        "huge_page_size": "2048",
        "shared_buffers": "16384",
        "block_size": "8192",
        "shared_memory_size": "143",
    }
    (risk,) = check_huge_pages(current, in_files, tmp_path)
    assert f"at least {needed} huge pages" in risk.text
