"""OpenTelemetry resources, which identify the member that produced the telemetry.

For the attribute names, see https://opentelemetry.io/docs/specs/semconv/resource/ and
regnal/events/spans/semantic_attributes.py.
"""

import importlib.metadata
from collections.abc import Mapping

from opentelemetry.sdk.resources import Resource
from opentelemetry.sdk.util.instrumentation import InstrumentationScope

from regnal.bridges.otlp.batch import Value, sanitize_values
from regnal.events.spans.semantic_attributes import SCOPE_NAME, resource, span_resource
from regnal.events.spans.span import Attribute
from regnal.messages.base import MemberName


class Resources:
    """A cache of the members' resources."""

    def __init__(self, attributes: Mapping[str, Value]) -> None:
        """`attributes` extend or override the built-in resource attributes."""
        self._attributes = attributes
        self.version = importlib.metadata.version("regnal")
        self._cache: dict[tuple[tuple[str, Attribute], ...], Resource] = {}
        self.library = InstrumentationScope(SCOPE_NAME, self.version)

    def for_member(
        self, scope: str, member: MemberName, group: int | None = None
    ) -> Resource:
        """Return the resource for a member's metrics and logs."""
        return self._build(resource(scope, member, group))

    def for_spans(
        self, scope: str, member: MemberName, group: int | None = None
    ) -> Resource:
        return self._build(span_resource(scope, member, group))

    def _build(self, identity: Mapping[str, Attribute]) -> Resource:
        key = tuple(identity.items())
        if key not in self._cache:
            built_in = {**identity, "service.version": self.version}
            self._cache[key] = Resource(
                sanitize_values(built_in | dict(self._attributes))
            )
        return self._cache[key]
