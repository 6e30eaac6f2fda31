"""Reset the process's DNS cache, as a restart of the daemon does."""

from regnal.bridges import dns


def forget_lookups():
    for memory in (dns._lookups, dns._fresh_until, dns._cache):
        memory.clear()
