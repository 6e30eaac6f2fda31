"""The Debian package, installed, upgraded and removed on a copy of this system.

The copy is an overlay in a mount namespace: nothing of it remains.
"""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from packaging.utils import canonicalize_name

from tests.libraries import locked_versions
from tests.servers.haproxy import CONFIGURATION

ROOT = Path(__file__).parent.parent

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        os.geteuid() != 0 or not shutil.which("dh"),
        reason="needs root and debhelper",
    ),
]

SCRIPT = """
set -eux
mount -t tmpfs tmpfs "$1"
mkdir "$1/upper" "$1/work" "$1/root"
mount -t overlay overlay -o "lowerdir=/,upperdir=$1/upper,workdir=$1/work" "$1/root"
cp "$2"/*.deb "$3" "$1/root/tmp/"
mount --bind /dev "$1/root/dev"
exec chroot "$1/root" /bin/sh -eux -c '
mount -t proc proc /proc
cd /tmp
export DEBIAN_FRONTEND=noninteractive

: a configuration and data of before are left as they are
mkdir -p /etc/regnal /var/lib/postgresql/15/main
echo "scope: mine" > /etc/regnal/regnal.yml
echo 15 > /var/lib/postgresql/15/main/PG_VERSION

: without Python 3.15, nothing is installed
python=$(PATH=/usr/bin:/usr/local/bin command -v python3.15)
mv "$python" "$python.away"
dpkg --install regnal_*_amd64.deb 2>&1 | grep "needs Python 3.15"
test ! -e /usr/lib/regnal
mv "$python.away" "$python"

dpkg --install regnal_*_amd64.deb
regnal version | grep -x "regnal $VERSION"
regnal generate-sample-config sample.yml
regnalctl --help > /dev/null
regnal manual docs/safety.md > /dev/null
cmp haproxy.cfg /usr/share/regnal/haproxy.cfg
grep -q ClusterIsDown /usr/share/regnal/alerts.yml
grep -q panels /usr/share/regnal/dashboard.json
regnal demo > demo.txt
grep "^Rows acknowledged" demo.txt
dpkg-deb --contents regnal_*_amd64.deb | grep -c "/man1/regnal.*1.gz" | grep -x 2
systemd-analyze verify /lib/systemd/system/regnal.service /lib/systemd/system/regnal@.service /lib/systemd/system/regnal-observe.service /lib/systemd/system/regnal-pooler.service /lib/systemd/system/regnal-verify-backup.service /lib/systemd/system/regnal-verify-backup.timer
grep -x "ExecStart=/usr/bin/regnal run /etc/regnal/%i.yml" /lib/systemd/system/regnal@.service
grep "^ExecStart=/usr/bin/regnal observe /etc/regnal/regnal.yml " /lib/systemd/system/regnal-observe.service
test ! -e /etc/systemd/system/multi-user.target.wants/regnal.service
test ! -e /etc/systemd/system/multi-user.target.wants/regnal-observe.service
test ! -e /etc/systemd/system/multi-user.target.wants/regnal-pooler.service
test ! -e /etc/systemd/system/timers.target.wants/regnal-verify-backup.timer

dpkg --install regnal-patroni-names_*.deb
patronictl --help > /dev/null
! patroni --validate-config /etc/regnal/regnal.yml

: a newer version
dpkg-deb --raw-extract regnal_*_amd64.deb newer
sed -i "s/^Version: .*/&+1/" newer/DEBIAN/control
dpkg-deb --build -Zgzip -z1 newer newer.deb > /dev/null
dpkg --install newer.deb
dpkg-query --show --showformat "\\${Version}" regnal | grep -x "$VERSION+1"
regnal version

dpkg --purge regnal-patroni-names regnal
test ! -e /usr/lib/regnal
test ! -e /usr/share/regnal
test ! -e /usr/bin/regnal
test "$(cat /etc/regnal/regnal.yml)" = "scope: mine"
test "$(cat /var/lib/postgresql/15/main/PG_VERSION)" = 15
'
"""


@pytest.mark.timeout(1200)
def test_the_package_is_installed_upgraded_and_removed(tmp_path: Path) -> None:
    subprocess.run([ROOT / "tools" / "build-packages", tmp_path / "dist"], check=True)
    (package,) = (tmp_path / "dist").glob("regnal_*.deb")
    version = package.name.split("_")[1]
    assert libraries_in(package) == locked_versions()
    copy = tmp_path / "copy"
    copy.mkdir()
    result = subprocess.run(
        [
            *("unshare", "--mount", "--pid", "--fork", "--kill-child", "sh", "-c"),
            *(SCRIPT, "sh", str(copy), str(tmp_path / "dist"), str(CONFIGURATION)),
        ],
        env={"PATH": os.environ["PATH"], "VERSION": version},
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, result.stdout + result.stderr


def libraries_in(package):
    listing = subprocess.check_output(["dpkg-deb", "--contents", package], text=True)
    found = re.findall(r"site-packages/([^/-]+)-([^/]+)\.dist-info/$", listing, re.M)
    return {
        canonicalize_name(name): version
        for name, version in found
        if not name.startswith("regnal")
    }
