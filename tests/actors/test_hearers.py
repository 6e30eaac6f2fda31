"""Who hears what."""

from regnal.actors.deciders import DECIDERS
from regnal.actors.hearers import Hearers
from regnal.messages.cluster import ClusterObserved
from regnal.messages.settings import ConfigurationApplied


def test_a_message_goes_to_those_who_hear_its_class_in_their_order() -> None:
    hearers = Hearers(DECIDERS)
    for word in (ClusterObserved, ConfigurationApplied):
        assert hearers[word] == tuple(d.name for d in DECIDERS if word in d.hears)
        assert hearers[word]
