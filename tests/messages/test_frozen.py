"""`replace` of `messages/frozen.py` is `dataclasses.replace`, only faster."""

import dataclasses
import gc
import inspect
import pickle
import weakref
from dataclasses import FrozenInstanceError, dataclass, field
from typing import Any

import pytest
from pydantic import TypeAdapter

from regnal.actors.registry import ALL_ACTORS
from regnal.actors.step import ActorDefinition
from regnal.messages.frozen import frozen, generate_merge, replace


@dataclass(frozen=True, slots=True)
class Slotted:
    name: str
    rows: tuple[int, ...] = field(default_factory=tuple)


@dataclass(frozen=True, slots=True)
class SlottedChild(Slotted):
    more: int = 0


@dataclass(frozen=True)
class Unslotted:
    name: str
    number: int = 3


@pytest.mark.parametrize(
    ("value", "changes"),
    [
        (Slotted("a"), {}),
        (Slotted("a"), {"rows": (1, 2)}),
        (SlottedChild("a", (1,), 2), {"name": "b", "more": 5}),
        (Unslotted("a"), {"number": 4}),
    ],
)
def test_replace_matches_dataclasses_replace(
    value: Any, changes: dict[str, Any]
) -> None:
    before = dataclasses.replace(value)

    other = replace(value, **changes)

    assert other == dataclasses.replace(value, **changes)
    assert type(other) is type(value)
    assert value == before
    assert (other is value) == (other == value)


@pytest.mark.parametrize("value", [Slotted("a"), Unslotted("a")])
def test_replace_rejects_unknown_field(value: Any) -> None:
    with pytest.raises(TypeError, match="has no field 'colour'"):
        replace(value, colour="red")


def test_copy_is_frozen() -> None:
    other = replace(Slotted("a"), name="b")

    with pytest.raises(FrozenInstanceError):
        other.name = "c"  # type: ignore[misc]


@pytest.mark.parametrize("actor", ALL_ACTORS, ids=lambda actor: actor.name)
def test_replace_supports_every_actor_state(actor: ActorDefinition[Any]) -> None:
    """Every field must be an `__init__` parameter, and `__post_init__` must not exist."""
    assert not hasattr(actor.state, "__post_init__")
    assert all(one.init for one in dataclasses.fields(actor.state))
    state = actor.initial("alpha")

    assert replace(state) == state


@frozen
class Login:
    user: str
    password: str = field(default="", repr=False)


def test_a_frozen_value_is_compared_by_its_fields_and_cannot_be_changed() -> None:
    login = Login("app")
    assert {login} == {Login("app")}
    for name in ("user", "another"):
        with pytest.raises(FrozenInstanceError):
            setattr(login, name, "root")
    with pytest.raises(FrozenInstanceError):
        del login.user
    assert pickle.loads(pickle.dumps(login)) == login


def test_repr_omits_hidden_fields() -> None:
    assert repr(Login("app", "secret")) == "Login(user='app')"


def test_undecorated_class_is_garbage_collected() -> None:
    class Written:
        name: str

    written, made = weakref.ref(Written), frozen(Written)
    del Written
    gc.collect()
    assert (written(), made("pg1").name) == (None, "pg1")


@frozen
class Job:
    name: str
    retries: int = 3
    steps: tuple[str, ...] = field(default_factory=tuple)


@frozen
class UrgentJob(Job):
    deadline: float = 1.0


@frozen
class Idle:
    pass


def test_generated_methods_match_those_of_a_standard_dataclass():
    class Written:
        name: str
        retries: int = 3

    class Standard:
        name: str
        retries: int = 3

    made, standard = frozen(Written), dataclass(frozen=True)(Standard)
    assert inspect.signature(made) == inspect.signature(standard)
    assert hash(made("a", 1)) == hash(standard("a", 1))
    with pytest.raises(TypeError, match=r"Written.__init__\(\) missing 1 .* 'name'"):
        made()


def test_a_subclass_has_its_own_methods_whichever_class_is_used_first():
    assert dataclasses.astuple(UrgentJob("a", deadline=2.0)) == ("a", 3, (), 2.0)
    assert dataclasses.astuple(Job("a", steps=("b",))) == ("a", 3, ("b",))
    assert UrgentJob("a") != UrgentJob("a", deadline=2.0)
    assert UrgentJob("a") != Job("a")
    assert {Idle()} == {Idle()}


def test_merge_takes_only_the_named_fields_and_returns_a_frozen_value():
    merge = generate_merge(UrgentJob, ("retries", "steps"))
    job = UrgentJob("a", deadline=2.0)
    merged = merge(job, Job("b", retries=5))
    assert merged == UrgentJob("a", retries=5, deadline=2.0)
    assert job.retries == 3
    assert merge(merged, Job("c", retries=5)) is merged
    with pytest.raises(FrozenInstanceError):
        merged.name = "b"


@pytest.mark.parametrize(
    "namespace",
    [
        {"__post_init__": lambda self: None},
        {"b": field(default=0, compare=False)},
        {"b": field(default=0, init=False)},
        {"b": field(default=0, kw_only=True)},
        {"a": 0},
        {"__annotations__": {"a": dataclasses.InitVar[int]}},
    ],
)
def test_unsupported_class_is_rejected_when_it_is_defined(namespace):
    written = type("Job", (), {"__annotations__": {"a": int, "b": int}, **namespace})
    with pytest.raises(TypeError, match=r"^Job"):
        frozen(written)


def test_missing_docstring_adds_no_description_to_a_schema():
    assert "description" not in TypeAdapter(Job).json_schema()
