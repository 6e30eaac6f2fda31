"""The cluster's memory of its members, which each leader carries on in the `status` key."""

from collections.abc import Collection

from regnal.messages.base import MemberName
from regnal.messages.cluster import ClusterView, KnownMember

MAX_ABSENT = 32
"""The limit for platforms that name each new member differently, and retire none."""


def updated_roster(
    view: ClusterView, retired: Collection[MemberName]
) -> tuple[KnownMember, ...]:
    """Return the members that have a key, and then those that had one, the latest loss first.

    A member whose address another one uses was renamed or replaced.
    """
    present = [
        KnownMember(name=one.name, api_url=one.api_url, site=one.site)
        for one in view.members
    ]
    addresses = {one.api_url for one in present if one.api_url}
    absent = [
        one
        for one in (view.status.roster if view.status else ())
        if view.member(one.name) is None
        and one.name not in retired
        and one.api_url not in addresses
    ]
    return (*present, *absent[:MAX_ABSENT])
