# For Red Hat and compatible systems; used by `tools/build-packages`. The wheels are prebuilt and
# bundle their shared libraries, so post-processing is disabled.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none

Name: regnal
Version: %{released}
Release: 1
Summary: PostgreSQL high availability with a journal of every decision
License: MIT
AutoReqProv: no
Requires(pre): procps-ng

%description
Regnal runs next to each PostgreSQL server and manages automatic failover
through a shared DCS: etcd, Consul, ZooKeeper, Kubernetes, NATS or built-in
Raft. It reads Patroni's configuration, provides the same REST API, and can
run in the same cluster as Patroni.

Every decision is recorded in a journal, which "regnal explain" uses to report
why the leader changed.

%package patroni-names
Summary: Patroni command names for Regnal
BuildArch: noarch
Requires: regnal >= %{version}
Conflicts: patroni

%description patroni-names
For scripts and configurations that call patroni, patronictl and related tools.

%install
tools/install-program %{buildroot}
uv run --quiet --no-project --with ".[raft,aws]" regnal manual --man %{buildroot}/usr/share/man
mkdir -p %{buildroot}/etc/regnal %{buildroot}/usr/bin
mv %{buildroot}/lib/systemd %{buildroot}/usr/lib
rmdir %{buildroot}/lib
ln -s ../lib/regnal/bin/regnal ../lib/regnal/bin/regnalctl %{buildroot}/usr/bin
while read -r target link; do ln -s "../${target#usr/}" "%{buildroot}/$link"; done < deploy/debian/regnal-patroni-names.links

%files
%license LICENSE
%doc README.md docs
%dir /etc/regnal
/usr/bin/regnal
/usr/bin/regnalctl
/usr/lib/regnal
/usr/lib/systemd/system/*
/usr/share/man/man1/regnal*
/usr/share/regnal

%files patroni-names
/usr/bin/patroni*

# Do this last, because the replaced package deletes all bytecode. Services are not started on
# installation or stopped on upgrade. A new version takes effect at the next restart.
%posttrans
/usr/lib/regnal/link-python
systemctl daemon-reload >/dev/null 2>&1 || :

%pre -f deploy/debian/regnal.preinst

%preun
if [ "$1" -eq 0 ]; then
    systemctl disable --now regnal regnal-observe regnal-pooler regnal-verify-backup.timer >/dev/null 2>&1 || :
    systemctl stop 'regnal@*.service' regnal-verify-backup.service >/dev/null 2>&1 || :
    rm -f /usr/lib/regnal/bin/python /usr/lib/regnal/pyvenv.cfg
fi
find /usr/lib/regnal -name __pycache__ -prune -exec rm -r {} +
