"""Checks that the application's table suits an aggregator. Each error shows a statement that would fit."""

from typing import List, NamedTuple, Optional, Tuple

from ....exceptions import ConfigError
from ...runtime.clock import now
from ..drivers import MYSQL, POSTGRES, SQLITE
from ..kinds import FLOAT, INTEGER, TEXT, Place
from ..rows import Digits, Schema, label
from ..session import Session
from .catalog import Catalog, Name, qualified, read_catalog
from .columns import Column, Type, fitting_type, quote
from .syntax import Syntax

_NUMBERS = {Type.INTEGER, Type.FLOAT, Type.DECIMAL, Type.ANY, Type.NUMERIC}
_ORDERED = _NUMBERS | {Type.DATE, Type.TIME, Type.INSTANT}
_DEFAULTS = {**dict.fromkeys(_NUMBERS, "0"), Type.TEXT: "''", Type.TIME: "(now())", Type.INSTANT: "(now())"}


class Layout(NamedTuple):
    """The columns that an aggregator uses."""

    table: str  # its quoted name
    keys: List[Column]
    fields: List[Column]
    name: Name
    catalog: Catalog
    read_at: float

    @property
    def has_rival_key(self) -> bool:
        """Whether a row's own values can violate a unique key, although its key is new."""
        key, own = {column.name for column in self.keys}, {column.name for column in self.keys + self.fields}
        return any(other.keys() & {*own, None} and not other.keys() >= key for other in self.catalog.keys)


def parse_options(table: object, key: object) -> Tuple[Name, Tuple[str, ...]]:
    """Returns the parts of the table's name, and the key's columns. Both are empty if there is no table."""
    if table is None and key is None:
        return (), ()
    if table is None or key is None:
        raise ConfigError("table and key need each other: key names the columns of the table's unique key")
    name = tuple(label("table", table).decode().split("."))
    if len(name) > 2 or not all(name):
        raise ConfigError(f"table must be a name such as 'usage' or 'billing.usage', not {table!r}")
    parts = key if isinstance(key, (tuple, list)) else [key]
    columns = tuple(label("each column of key", part).decode() for part in parts)
    if not columns or len(set(columns)) < len(columns):
        raise ConfigError(f"key must name one or more different columns, not {key!r}")
    return name, columns


def read_layout(session: Session, name: Name, schema: Schema) -> Layout:
    """It also tells the schema which decimals the columns hold."""
    try:
        layout = _Check(session.dialect, name, schema, read_catalog(session, name)).run()
    except ConfigError:
        schema.digits = {}
        raise
    schema.digits = {
        field: Digits.of(column.precision, column.scale) for field, column in zip(schema.fields, layout.fields)
        if column.precision is not None and column.scale is not None}
    django = session.owner.django
    for column in layout.keys + layout.fields if django else []:
        column.django = True
        column.zone = django and django.zone
        if column.zone is None and column.type is Type.INSTANT and session.dialect == POSTGRES:
            column.type, column.syntax = Type.TIME, Syntax.RESPELLED  # Django's naive times are in the session's zone
    return layout


class _Check:
    def __init__(self, dialect: str, name: Name, schema: Schema, catalog: Catalog) -> None:
        self._dialect = dialect
        self._name = name
        self._table = qualified(name, dialect)
        self._schema = schema
        self._catalog = catalog
        self._key = ", ".join(quote(column, dialect) for column in schema.key)
        self._guessed = False  # whether _type had no value to go by

    def run(self) -> Layout:
        if not self._catalog.columns:
            raise self._error("is missing, or hidden from this user", self._create())
        if self._catalog.engine:
            raise self._error(f"has the engine {self._catalog.engine}, which cannot roll back",
                              f"ALTER TABLE {self._table} ENGINE = InnoDB")
        if self._catalog.volatile:
            relation, temporary = self._catalog.volatile
            if temporary:
                raise self._error("is temporary, so it loses rows that the guard records as stored", self._create())
            raise self._error("is UNLOGGED, so a crash would lose rows that the guard records as stored",
                              f"ALTER TABLE {relation} SET LOGGED")
        keys = [self._column(name, None) for name in self._schema.key]
        fields = [self._column(name, operator) for name, operator in self._schema.fields.items()]
        self._check_unique(keys)
        for column in self._catalog.columns:
            if not column.nullable and not column.has_default and column not in keys + fields:
                raise self._error(f"has the column {column.quoted}, which is NOT NULL, but has no default and is no "
                                  "field. It needs a default in the database, such as Django's db_default or "
                                  "SQLAlchemy's server_default", self._set_default(column))
        return Layout(self._table, keys, fields, self._name, self._catalog, now())

    def _error(self, problem: str, statement: str) -> ConfigError:
        if self._guessed:
            statement += " /* check the types, which are guesses */"
        return ConfigError(f"the table {self._table} of {self._schema.name} {problem}. This would fit: {statement}")

    def _column(self, name: str, operator: Optional[str]) -> Column:
        """:param operator: None for a part of the key"""
        caseless = self._dialect != POSTGRES
        column = next((each for each in self._catalog.columns
                       if each.name == name or caseless and each.name.lower() == name.lower()), None)
        if column is None:
            raise self._error(f"has no column {quote(name, self._dialect)}",
                              f"ALTER TABLE {self._table} ADD COLUMN {self._definition(name)}")

        if column.type is Type.SINGLE:
            wanted = self._fitting(FLOAT) if operator else self._type(name)
            raise self._error(f"has the column {column.quoted} of type {column.declared}, which has too few digits",
                              self._change_type(name, wanted))
        if operator is None:
            suits = column.type is not Type.FLOAT
        elif operator == "sum":
            suits = column.type in _NUMBERS
        else:  # in SQLite, times are text
            suits = operator == "last" or column.type in _ORDERED or self._dialect == SQLITE
        if not suits:
            raise self._error(f"has the column {column.quoted} of type {column.declared}, which does not suit "
                              f"{operator or 'a key'}", self._change_type(name, self._type(name)))
        column.operator = operator
        return column

    def _check_unique(self, keys: List[Column]) -> None:
        names = {column.name for column in keys}
        comparisons = next((key for key in self._catalog.keys if key.keys() == names), None)
        if comparisons is None:
            index = quote("_".join((self._name[-1], *self._schema.key))[:60], self._dialect)
            raise self._error(f"has no unique key on exactly ({self._key}) that is neither partial nor deferrable",
                              f"CREATE UNIQUE INDEX {index} ON {self._table} ({self._key})")
        for column in keys:
            # The operators of PostgreSQL's enums take no domain.
            column.comparison = (f"::{column.cast} " if column.is_enum else "") + comparisons[column.name]

    def _type(self, name: str) -> str:
        """Returns a type for what this process has added, or else for text in the key, and for integers in a field."""
        key = self._schema.key
        place: Place = (len(key), key.index(name)) if name in key else name
        added = self._schema.kinds.of(place)
        self._guessed |= not added
        kinds = [kind for kind in added if kind != INTEGER or name in key]
        return self._fitting(kinds[0] if kinds else TEXT if name in key else INTEGER)

    def _fitting(self, kind: str) -> str:
        return fitting_type(kind, self._dialect, self._catalog.mariadb)

    def _definition(self, name: str) -> str:
        return f"{quote(name, self._dialect)} {self._type(name)}"

    def _create(self) -> str:
        columns = ", ".join(map(self._definition, (*self._schema.key, *self._schema.fields)))
        return f"CREATE TABLE {self._table} ({columns}, PRIMARY KEY ({self._key}))"

    def _change_type(self, name: str, wanted: str) -> str:
        column = quote(name, self._dialect)
        if self._dialect == POSTGRES:
            return f"ALTER TABLE {self._table} ALTER COLUMN {column} TYPE {wanted} USING {column}::{wanted}"
        return f"ALTER TABLE {self._table} MODIFY {column} {wanted}" if self._dialect == MYSQL else self._create()

    def _set_default(self, column: Column) -> str:
        if self._dialect == SQLITE:  # it cannot alter a column
            return self._create()
        default = "false" if column.cast == "boolean" else _DEFAULTS.get(column.type, "...")
        return f"ALTER TABLE {self._table} ALTER COLUMN {column.quoted} SET DEFAULT {default}"
