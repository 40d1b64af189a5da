"""Describes user tables that contain messages: which column has which role."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import MISSING, dataclass, field, fields, is_dataclass
from datetime import datetime
from types import MappingProxyType, NoneType
from typing import Annotated, Any, ClassVar, Self, get_args, get_origin, get_type_hints

from ..arguments.group_filter import GroupFilter
from ..errors import ConfigError
from .columns import HEADER, ROLES, Column, Group, Header, Role

_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_$]*")
MAX_NAME = 128

# The arguments of `describe` for a group, and whether each is fifo and exclusive.
_GROUPS = {"fifo_group": (True, False), "exclusive_group": (False, True), "group": (False, False)}
_TIMES = ("retry_at", "locked_until", "processed_at")
_VIEWS = ("roles", "attributes", "defaults")


@dataclass(frozen=True, slots=True)
class _ColumnDeclaration:
    """A declared column. `key` is its role, or None."""

    column: str
    key: str | None = None
    generated: bool = False
    iso_text: bool = False
    fifo: bool = False
    exclusive: bool = False
    attribute: str = ""
    default: Any = None
    takes_null: bool = True


class Inbox:
    """A user table that contains messages. Any program can create and fill it.

    An Inbox only describes the table and does not connect to it. It stands for all groups of the table. `group`,
    `groups` and `prefix` select some of them.

    Args:
        cls: a class whose annotations give the columns their roles. Attributes without a role are columns as well.
        table: the table's name.

    Attributes:
        table: the table's name.
        roles: the column of each role (`id`, `group`, `priority`, ..., and `header:NAME`).
        fifo: whether the rows of a group are handled one at a time and in order.
        exclusive: whether the rows of a group are handled one at a time, in no fixed order.
        generated: the columns that the database fills when a row is published.
        iso_text: the columns with times as ISO 8601 UTC text.
        not_null: the columns with a role whose annotation does not allow None.
        row_class: the class. None if the table was described by `describe`.
        attributes: the column of each attribute of the class.
        defaults: the values of a published row for the columns without a role.

    Raises:
        ConfigError: the declaration cannot work.

    Example:
        >>> crm = Inbox(SyncChange, table="sync_jobs").group("crm")
    """

    table: str
    roles: Mapping[str, str]
    fifo: bool
    exclusive: bool
    generated: frozenset[str]
    iso_text: frozenset[str]
    not_null: frozenset[str]
    row_class: type[Any] | None
    attributes: Mapping[str, str]
    defaults: Mapping[str, Any]

    def __init__(self, cls: type[Any], table: str) -> None:
        if not isinstance(cls, type):
            raise ConfigError(
                f"Inbox() needs a class with annotations, got {type(cls).__name__}; without a class, use "
                "Inbox.describe(table, id=.., locked_until=.., payload=..)"
            )
        self._fill(table, cls.__name__, _columns_of(cls), cls)

    @classmethod
    def describe(
        cls,
        table: str,
        *,
        id: str | Column | None = None,
        fifo_group: str | Column | None = None,
        exclusive_group: str | Column | None = None,
        group: str | Column | None = None,
        priority: str | Column | None = None,
        retry_at: str | Column | None = None,
        attempt: str | Column | None = None,
        locked_until: str | Column | None = None,
        token: str | Column | None = None,
        payload: str | Column | None = None,
        header: Mapping[str, str | Column] | None = None,
        headers: str | Column | None = None,
        processed_at: str | Column | None = None,
        **unknown: Any,
    ) -> Self:
        """Describe a table without a class. Pass the column of each role, as a name or a `Column`.

        Raises:
            ConfigError: the declaration cannot work.

        Example:
            >>> Inbox.describe("sync_jobs", id=Column("id", generated=True), fifo_group="target",
            ...                locked_until="locked_until", payload="payload")
        """
        if unknown:
            known = (*_GROUPS, *(role for role in ROLES if role != "group"), "header")
            raise ConfigError(f"{table}: unknown role {', '.join(sorted(unknown))}=; the roles are {', '.join(known)}")
        given = {
            "id": id, "fifo_group": fifo_group, "exclusive_group": exclusive_group, "group": group,
            "priority": priority, "retry_at": retry_at, "attempt": attempt, "locked_until": locked_until,
            "token": token, "payload": payload, "headers": headers, "processed_at": processed_at,
        }  # fmt: skip
        found = [_explicit_column(table, name, value) for name, value in given.items() if value is not None]
        if header is not None and not isinstance(header, Mapping):
            raise ConfigError(f"{table}: header must be a dict from a header's name to its column")
        for name, value in (header or {}).items():
            found.append(_explicit_column(table, f"header[{name!r}]", value, f"{HEADER}{_header_name(table, name)}"))
        self = cls.__new__(cls)
        self._fill(table, table, found, None)
        return self

    def _fill(self, table: Any, owner: str, found: list[_ColumnDeclaration], row_class: type[Any] | None) -> None:
        _check_name(table, f"{owner}: table=")
        _check_columns(owner, found)
        roles = {one.key: one.column for one in found if one.key is not None}
        for role, why in (
            ("id", "it identifies a row"),
            ("locked_until", "it stores the end of a lease"),
            ("payload", "the handler gets it"),
        ):
            if role not in roles:
                raise ConfigError(f"{owner} (table {table}) needs a column with the role {role}, because {why}")
        times = {one.key: one.iso_text for one in found if one.key in ("locked_until", "retry_at")}
        if len(set(times.values())) > 1:
            raise ConfigError(
                f"{owner} (table {table}): the columns {roles['locked_until']} and {roles['retry_at']} must both hold "
                "seconds, or both ISO 8601 text"
            )
        self.table = table
        self.row_class = row_class
        self.roles = MappingProxyType(roles)
        self.fifo = any(one.fifo for one in found)
        self.exclusive = any(one.exclusive for one in found)
        self.generated = frozenset(one.column for one in found if one.generated)
        self.iso_text = frozenset(one.column for one in found if one.iso_text)
        self.not_null = frozenset(one.column for one in found if not one.takes_null)
        self.attributes = MappingProxyType({one.attribute: one.column for one in found if one.attribute})
        self.defaults = MappingProxyType(
            {one.column: one.default for one in found if one.key is None and not one.generated}
        )

    def has(self, role: str) -> bool:
        """Return whether a column has this role."""
        return role in self.roles

    @property
    def header_columns(self) -> dict[str, str]:
        """The column of each header that has one."""
        return {key[len(HEADER) :]: column for key, column in self.roles.items() if key.startswith(HEADER)}

    def group(self, group: str) -> Address:
        """Select one group."""
        return self._address(GroupFilter.of(group, None, None))

    def groups(self, groups: Iterable[str]) -> Address:
        """Select several groups."""
        return self._address(GroupFilter.of(None, groups, None))

    def prefix(self, prefix: str) -> Address:
        """Select the groups whose name starts with `prefix`."""
        return self._address(GroupFilter.of(None, None, prefix))

    def _address(self, selection: GroupFilter) -> Address:
        if not self.has("group"):
            raise ConfigError(f"cannot select {selection}: table {self.table} has no column with the role group")
        return Address(self, selection)

    def _key(self) -> tuple[Any, ...]:
        return (
            self.table, tuple(sorted(self.roles.items())), self.fifo, self.exclusive,
            self.generated & frozenset(self.roles.values()), self.iso_text,
        )  # fmt: skip

    def __getstate__(self) -> dict[str, Any]:
        # A read-only view of a dict cannot be pickled.
        return {name: dict(value) if name in _VIEWS else value for name, value in vars(self).items()}

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update({name: MappingProxyType(value) if name in _VIEWS else value for name, value in state.items()})

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Inbox) and self._key() == other._key()

    def __hash__(self) -> int:
        return hash(self._key())

    def __repr__(self) -> str:
        kind = "fifo " if self.fifo else "exclusive " if self.exclusive else ""
        return f"<Inbox {self.table} {kind}{dict(self.roles)}>"


@dataclass(frozen=True, slots=True)
class Address:
    """Some groups of an Inbox. A subscription can serve them. A single group can be published to.

    Attributes:
        inbox: the Inbox.
        selection: the selected groups.
    """

    inbox: Inbox
    selection: GroupFilter = field(default_factory=GroupFilter)

    def __str__(self) -> str:
        return f"{self.selection} of table {self.inbox.table}"


def as_address(source: Any) -> Address:
    """Convert an Inbox to the address of all its groups. Return an address unchanged.

    Raises:
        TypeError: the source is neither.
    """
    if isinstance(source, Inbox):
        return Address(source)
    if isinstance(source, Address):
        return source
    raise TypeError(f"expected an Inbox or some of its groups, got {type(source).__name__}")


# -- from a class ---------------------------------------------------------------------------------------------


def _columns_of(cls: type[Any]) -> list[_ColumnDeclaration]:
    try:
        hints = get_type_hints(cls, include_extras=True)
    except (NameError, TypeError) as error:
        raise ConfigError(f"cannot read the annotations of {cls.__name__}: {error}") from error
    defaults = _defaults_of(cls)
    return [
        _column_of(cls, attribute, hint, defaults.get(attribute, MISSING))
        for attribute, hint in hints.items()
        if hint is not ClassVar and get_origin(hint) is not ClassVar
    ]


def _defaults_of(cls: type[Any]) -> dict[str, Any]:
    if not is_dataclass(cls):
        return {name: value for base in reversed(cls.__mro__) for name, value in vars(base).items()}
    return {one.name: one.default if one.default_factory is MISSING else one.default_factory() for one in fields(cls)}


def _column_of(cls: type[Any], attribute: str, hint: Any, default: Any) -> _ColumnDeclaration:
    label = f"{cls.__name__}.{attribute}"
    kind, *rest = get_args(hint) if get_origin(hint) is Annotated else (hint,)
    extras = [one() if isinstance(one, type) and issubclass(one, Role | Column) else one for one in rest]
    roles = [one for one in extras if isinstance(one, Role)]
    if len(roles) > 1:
        names = " and ".join(one.role for one in roles)
        raise ConfigError(f"{label} must have one role, got {names}")
    if roles:
        return _with_role(label, attribute, kind, roles[0])
    column = next((one for one in extras if isinstance(one, Column)), Column())
    if default is MISSING and not column.generated:
        raise ConfigError(
            f"{label} needs a role, a default value, or Annotated[.., Column(generated=True)], because a published row "
            "must have a value for it"
        )
    name = _check_name(column.name or attribute, label)
    return _ColumnDeclaration(name, generated=column.generated, attribute=attribute, default=default)


def _with_role(label: str, attribute: str, kind: Any, role: Role) -> _ColumnDeclaration:
    if not role.role:
        raise ConfigError(f"{label}: use a subclass of Role, such as Id, Group or Payload")
    iso_text = role.role in _TIMES and _is_iso(label, role.role, kind)
    key = f"{HEADER}{role.name or attribute}" if isinstance(role, Header) else role.key
    fifo, exclusive = (role.fifo, role.exclusive) if isinstance(role, Group) else (False, False)
    if fifo and exclusive:
        raise ConfigError(f"{label}: a group cannot have both fifo=True and exclusive=True")
    name, takes_null = _check_name(role.column or attribute, label), NoneType in get_args(kind)
    return _ColumnDeclaration(
        name, key, role.generated, iso_text, fifo, exclusive, attribute=attribute, takes_null=takes_null
    )


def _is_iso(label: str, role: str, kind: Any) -> bool:
    kinds = set(get_args(kind) or (kind,)) - {NoneType}
    if kinds == {datetime}:
        return True
    if not kinds or not kinds <= {int, float}:
        name = getattr(kind, "__name__", None) or str(kind)
        raise ConfigError(
            f"{label} ({role}) must be annotated as float or int (seconds since 1970) or datetime (ISO 8601 UTC text), "
            f"got {name}"
        )
    return False


# -- without a class --------------------------------------------------------------------------------------------------


def _explicit_column(table: Any, name: str, value: Any, key: str | None = None) -> _ColumnDeclaration:
    label = f"{table}: {name}="
    column = Column(value) if isinstance(value, str) else value
    if not isinstance(column, Column) or column.name is None:
        raise ConfigError(f"{label} must be the name of a column or Column(name), got {type(value).__name__}")
    fifo, exclusive = _GROUPS.get(name, (False, False))
    role = key or ("group" if name in _GROUPS else name)
    if column.iso_text and role not in _TIMES:
        raise ConfigError(f"{label}: iso_text= is only for times ({', '.join(_TIMES)})")
    name = _check_name(column.name, label)
    return _ColumnDeclaration(name, role, column.generated, column.iso_text, fifo, exclusive)


def _header_name(table: Any, name: Any) -> str:
    if not isinstance(name, str) or not name:
        raise ConfigError(f"{table}: the keys of header= must be names, got {name!r}")
    return name


# -- for both -------------------------------------------------------------------------------------------------


def _check_name(name: Any, label: str) -> str:
    if not isinstance(name, str):
        raise ConfigError(f"{label} must be a name (str), got {type(name).__name__}")
    if not _NAME.fullmatch(name) or len(name) > MAX_NAME:
        raise ConfigError(f"{label} must be a name of letters, digits and underscores, got {name!r}")
    return name


def _check_columns(owner: str, found: list[_ColumnDeclaration]) -> None:
    by_role: dict[str, _ColumnDeclaration] = {}
    by_column: dict[str, _ColumnDeclaration] = {}
    for one in found:
        if one.key is not None and (other := by_role.setdefault(one.key, one)) is not one:
            _refuse_twice(owner, other, one)
        if (other := by_column.setdefault(one.column.lower(), one)) is not one:
            _refuse_shared(owner, other, one)


def _refuse_twice(owner: str, before: _ColumnDeclaration, one: _ColumnDeclaration) -> None:
    if one.key == "group" and (before.fifo or one.fifo) and (before.exclusive or one.exclusive):
        raise ConfigError(
            f"{owner}: a table cannot have both a fifo group ({before.column if before.fifo else one.column}) and an "
            f"exclusive group ({one.column if one.exclusive else before.column})"
        )
    raise ConfigError(f"{owner}: only one column can have the role {one.key}, got {before.column} and {one.column}")


def _refuse_shared(owner: str, other: _ColumnDeclaration, one: _ColumnDeclaration) -> None:
    if {other.key, one.key} == {"id", "group"}:
        raise ConfigError(
            f"{owner}: column {one.column} cannot be both id and group, because each row would be its own group; leave "
            "out the group"
        )
    names = " and ".join(key or "none" for key in (other.key, one.key))
    raise ConfigError(f"{owner}: column {one.column} must have one role, got {names}")


# -- dead letters ---------------------------------------------------------------------------------------------


def check_dead_letter(address: Address, dead_letter: Any) -> None:
    """Check the `dead_letter=` of a subscription on a table: another group (str), another table (`Inbox`), or None.

    Raises:
        ConfigError: rows cannot go there.
    """
    inbox = address.inbox
    if dead_letter is None:
        return
    if isinstance(dead_letter, Inbox):
        if dead_letter.table.lower() == inbox.table.lower():
            raise ConfigError(f"dead_letter must be another table than {inbox.table}, or the name of one of its groups")
        return
    if not isinstance(dead_letter, str):
        raise ConfigError(
            f"dead_letter must be another group of table {inbox.table} (str) or an Inbox with the same columns, got "
            f"{dead_letter!r}"
        )
    selection = address.selection
    if not inbox.has("group"):
        raise ConfigError(f"dead_letter={dead_letter!r} needs a column with the role group in table {inbox.table}")
    if selection != GroupFilter() and selection.includes(dead_letter):
        raise ConfigError(f"dead_letter must be a group that the subscription does not serve, got {dead_letter!r}")
