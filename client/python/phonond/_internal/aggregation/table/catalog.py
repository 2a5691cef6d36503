"""Reads a table's columns and unique keys from the database's catalog."""

import re
from typing import Any, Dict, List, NamedTuple, Optional, Sequence, Tuple

from ...jobs.journals import FIND_SCHEMA
from ..drivers import MYSQL, POSTGRES, SQLITE
from ..session import Session
from .columns import Column, Type, quote
from .syntax import Syntax, labels_of, syntax_of

Name = Tuple[str, ...]  # that of the schema, if it is given, and that of the table


class Catalog(NamedTuple):
    columns: List[Column]  # none if the table is missing
    # The columns of each unique key, and how it compares them. One that is partial or has an expression has None.
    keys: List[Dict[Any, str]]
    engine: str = ""  # MySQL's, if it has no transactions
    volatile: Optional[Tuple[Any, ...]] = None  # PostgreSQL's unlogged table or partition, and whether it is temporary
    mariadb: bool = False
    uniform: bool = False  # whether PostgreSQL has no trigger, rule, policy or child table that treats rows apart
    dirty_reads: bool = False  # whether MySQL's session has the isolation level READ UNCOMMITTED
    schema: str = ""  # the quoted name of SQLite's database that has the table
    replaces: bool = False  # whether a constraint of SQLite has ON CONFLICT REPLACE or IGNORE


def qualified(name: Name, dialect: str) -> str:
    return ".".join(quote(part, dialect) for part in name)


def read_catalog(session: Session, name: Name) -> Catalog:
    return {POSTGRES: _read_postgres, MYSQL: _read_mysql, SQLITE: _read_sqlite}[session.dialect](session, name)


def resolved_name(session: Session, name: Name) -> Name:
    """Returns one name for all ways to spell an existing table. In MySQL, it omits the connection's database."""
    if session.dialect == MYSQL:
        return name[1:] if _query_mysql(session, "SELECT DATABASE()") == [name[:-1]] else name
    if len(name) > 1:
        return name
    if session.dialect == POSTGRES:
        return session.query(_POSTGRES_SCHEMA, [qualified(name, POSTGRES)])[0] + name
    return (sqlite_schema(session, name[0]), *name)


def _grouped(rows: Sequence[Tuple[Any, ...]]) -> Dict[Any, Dict[str, Any]]:
    """Groups rows of an index, a column and a detail."""
    indexes: Dict[Any, Dict[str, Any]] = {}
    for index, column, detail in rows:
        indexes.setdefault(index, {})[column] = detail
    return indexes


_POSTGRES_SCHEMA = """
    SELECT nspname::text FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    WHERE c.oid = to_regclass(?::text)"""
# A domain may be over another, so it is followed down to its base type.
_POSTGRES_COLUMNS = """
    WITH RECURSIVE typed(number, name, type, modifier, required, has_default) AS (
        SELECT attnum, attname, atttypid, atttypmod, attnotnull, atthasdef OR attidentity <> '' FROM pg_attribute
        WHERE attrelid = to_regclass(?::text) AND attnum > 0 AND NOT attisdropped
        UNION ALL SELECT number, name, typbasetype, greatest(modifier, typtypmod), required OR typnotnull,
            has_default OR typdefault IS NOT NULL
        FROM typed JOIN pg_type t ON t.oid = type WHERE typtype = 'd')
    SELECT name::text, format_type(type, modifier) AS declared,
        CASE typtype WHEN 'e' THEN 'enum' ELSE typname::text END AS base, format_type(type, -1) AS unlimited, modifier,
        required, has_default
    FROM typed JOIN pg_type t ON t.oid = type WHERE typtype <> 'd' ORDER BY number"""
_POSTGRES_KEYS = """
    SELECT indexrelid::bigint AS id,
        CASE WHEN indimmediate AND indisvalid AND indpred IS NULL THEN attname::text END AS name,
        concat((SELECT concat('COLLATE ', collnamespace::regnamespace, '.', quote_ident(collname), ' ')
            FROM pg_collation WHERE oid = indcollation[n]),
        (SELECT concat('OPERATOR(', oprnamespace::regnamespace, '.', oprname, ')')
            FROM pg_opclass c JOIN pg_amop ON amopfamily = opcfamily JOIN pg_operator o ON o.oid = amopopr
            WHERE c.oid = indclass[n] AND amopstrategy = 3 AND amoplefttype = opcintype AND amoprighttype = opcintype))
    FROM pg_index CROSS JOIN generate_series(0, indnkeyatts - 1) n
        LEFT JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[n]
    WHERE indrelid = to_regclass(?::text) AND indisunique"""
_POSTGRES_TREE = """
    WITH RECURSIVE tree(id) AS (
        SELECT to_regclass(?::text)::oid
        UNION SELECT c.oid FROM tree JOIN pg_inherits ON inhparent = id JOIN pg_class c ON c.oid = inhrelid
        WHERE c.relispartition)"""
_POSTGRES_VOLATILE = _POSTGRES_TREE + """
    SELECT c.oid::regclass::text AS name, c.relpersistence = 't' AS is_temporary
    FROM tree JOIN pg_class c ON c.oid = id WHERE c.relpersistence <> 'p' AND c.relkind <> 'p' LIMIT 1"""
_POSTGRES_UNIFORM = _POSTGRES_TREE + """
    SELECT NOT bool_or(c.relhasrules OR c.relrowsecurity OR c.relhassubclass AND c.relkind <> 'p'
        OR EXISTS (SELECT 1 FROM pg_trigger WHERE tgrelid = id AND NOT tgisinternal))
    FROM tree JOIN pg_class c ON c.oid = id"""
_POSTGRES_TYPES = {
    **dict.fromkeys(("int2", "int4", "int8"), Type.INTEGER), "float4": Type.SINGLE, "float8": Type.FLOAT,
    **dict.fromkeys(("text", "varchar", "bpchar", "citext", "name", "char"), Type.TEXT),
    "numeric": Type.DECIMAL, "bytea": Type.BYTES,
    "uuid": Type.UUID, "date": Type.DATE, "timestamp": Type.TIME, "timestamptz": Type.INSTANT,
}
# These internal types cut off what exceeds so many bytes, and the catalog has no length for them.
_POSTGRES_LENGTHS = {"name": 63, "char": 1}


def _read_postgres(session: Session, name: Name) -> Catalog:
    table = [qualified(name, POSTGRES)]
    columns = []
    for each, declared, base, cast, modifier, required, has_default in session.query(_POSTGRES_COLUMNS, table):
        column = Column(POSTGRES, each, declared, _POSTGRES_TYPES.get(base, Type.OTHER), not required, has_default)
        column.cast, column.trims, column.is_enum = cast, base == "bpchar", base == "enum"
        if column.type is Type.OTHER:
            column.syntax = syntax_of(POSTGRES, base, limited=modifier >= 0)
        if base in _POSTGRES_LENGTHS:
            column.length, column.counts_bytes = _POSTGRES_LENGTHS[base], True
        elif modifier >= 0 and column.type is Type.TEXT:
            column.length = modifier - 4
        elif modifier >= 0 and column.type is Type.DECIMAL:
            column.scale = ((modifier - 4) & 0x7ff ^ 0x400) - 0x400  # the low 11 bits, with a sign
            column.precision = (modifier - 4) >> 16
        elif modifier >= 0 and column.type in (Type.TIME, Type.INSTANT, Type.OTHER):
            column.scale = modifier
        columns.append(column)
    keys = list(_grouped(session.query(_POSTGRES_KEYS, table)).values())
    return Catalog(columns, keys, volatile=next(iter(session.query(_POSTGRES_VOLATILE, table)), None),
                   uniform=bool(session.query(_POSTGRES_UNIFORM, table)[0][0]))


_MYSQL_TYPES = {
    **dict.fromkeys(("tinyint", "smallint", "mediumint", "int", "bigint"), Type.INTEGER),
    **dict.fromkeys(("char", "varchar", "tinytext", "text", "mediumtext", "longtext"), Type.TEXT),
    **dict.fromkeys(("binary", "varbinary", "tinyblob", "blob", "mediumblob", "longblob"), Type.BYTES),
    "float": Type.SINGLE, "double": Type.FLOAT, "decimal": Type.DECIMAL, "uuid": Type.UUID, "date": Type.DATE,
    "datetime": Type.TIME, "timestamp": Type.INSTANT,
}
_MYSQL_TABLE = "table_schema = COALESCE(?, DATABASE()) AND table_name = ?"
_MYSQL_SEES_TRIGGERS = """privilege_type = 'TRIGGER' AND REPLACE(grantee, '''', '') = CURRENT_USER()
    AND CAST(table_schema AS BINARY) = CAST(COALESCE(?, DATABASE()) AS BINARY)"""
_MYSQL_UNIFORM = f"""
    SELECT (SELECT table_type = 'BASE TABLE' FROM information_schema.tables WHERE {_MYSQL_TABLE})
    AND (SELECT COUNT(DISTINCT index_name) = 1 FROM information_schema.statistics
        WHERE {_MYSQL_TABLE} AND non_unique = 0)
    AND NOT EXISTS (SELECT 1 FROM information_schema.columns WHERE {_MYSQL_TABLE} AND LOCATE('auto_increment', extra))
    AND NOT EXISTS (SELECT 1 FROM information_schema.triggers
        WHERE event_object_schema = COALESCE(?, DATABASE()) AND event_object_table = ?)
    AND (EXISTS (SELECT 1 FROM information_schema.table_privileges
            WHERE {_MYSQL_SEES_TRIGGERS} AND CAST(table_name AS BINARY) = CAST(? AS BINARY))
        OR EXISTS (SELECT 1 FROM information_schema.schema_privileges WHERE {_MYSQL_SEES_TRIGGERS}))
    AND NOT FIND_IN_SET('EMPTY_STRING_IS_NULL', @@sql_mode)"""


def _query_mysql(session: Session, statement: str, parameters: Sequence[Any] = ()) -> List[Tuple[Any, ...]]:
    rows = session.query(statement, parameters)
    return [tuple(cell.decode() if isinstance(cell, (bytes, bytearray)) else cell for cell in row) for row in rows]


def _information(session: Session, name: Name, what: str, source: str, rest: str) -> List[Tuple[Any, ...]]:
    table = f"table_schema = {'?' if len(name) > 1 else 'DATABASE()'} AND table_name = ?"
    return _query_mysql(session, f"SELECT {what} FROM information_schema.{source} WHERE {table} {rest}", name)


def mysql_variable(session: Session, pattern: str) -> str:
    """Unlike SELECT, SHOW neither fails for a variable that a version lacks, nor warns of one that is deprecated."""
    return next((value for _, value in _query_mysql(session, f"SHOW SESSION VARIABLES LIKE '{pattern}'")), "")


def nontransactional_engine(session: Session, name: Name) -> str:
    """Returns the engine of a table of MySQL if that cannot roll back, or else ""."""
    engines = _information(session, name, "engine", "tables",
                           "AND engine IN (SELECT engine FROM information_schema.engines WHERE transactions <> 'YES')")
    return next((engine for engine, in engines), "")


def is_uniform_in_mysql(session: Session, name: Name) -> bool:
    """Whether an upsert does the same as an update or an insertion: no other unique key, automatic id or trigger.

    The transaction must have written the table, which keeps that from being altered. The catalog shows triggers only to
    a user with their privilege. It lists a new privilege at once, but hides triggers by those that the session has
    cached. USE renews those on its database. Nothing renews global ones, so they do not count.
    """
    schema = name[0] if len(name) > 1 else None
    [(database,)] = _query_mysql(session, "SELECT DATABASE()")
    session.execute("USE " + quote(database, MYSQL))
    return bool(session.query(_MYSQL_UNIFORM, [schema, name[-1]] * 5 + [schema])[0][0])


def _read_mysql(session: Session, name: Name) -> Catalog:
    [(mariadb,)] = session.query("SELECT LOCATE(?, VERSION()) > 0", ["MariaDB"])
    columns = []
    for each, declared, base, nullable, default, extra, length, scale, precision, charset, collation in _information(
        session, name,
        "column_name, column_type, data_type, is_nullable, column_default, extra, character_maximum_length, "
        "COALESCE(numeric_scale, datetime_precision), numeric_precision, character_set_name, collation_name",
        "columns", "ORDER BY ordinal_position",
    ):
        has_default = default is not None or "auto_increment" in extra or "GENERATED" in extra or base == "enum"
        column = Column(MYSQL, each, declared, _MYSQL_TYPES.get(base, Type.OTHER), nullable == "YES", has_default)
        column.length = length if column.type in (Type.TEXT, Type.BYTES) else None
        column.counts_bytes = base.endswith("text") and charset.startswith("utf8")
        column.padded, column.trims = base == "binary", base == "char"
        if column.type is Type.OTHER:
            column.syntax = syntax_of(MYSQL, base)
            column.labels = labels_of(declared) if column.syntax in (Syntax.ENUM, Syntax.SET) else ()
        column.scale = scale
        column.precision = precision if column.type is Type.DECIMAL else None
        column.charset, column.collation = charset or "", collation or ""
        column.moves = "on update" in extra.lower()
        column.mariadb = bool(mariadb)
        if column.type is Type.FLOAT and scale is not None:  # DOUBLE(10, 2)
            column.type = Type.SINGLE
        columns.append(column)

    indexes = _grouped(
        _information(session, name, "index_name, column_name, sub_part IS NULL", "statistics", "AND non_unique = 0"))
    return Catalog(
        columns, [dict.fromkeys(parts, "=") for parts in indexes.values() if all(parts.values())],
        nontransactional_engine(session, name), mariadb=bool(mariadb),
        dirty_reads=mysql_variable(session, "t%_isolation") == "READ-UNCOMMITTED")


# The first word that a declared type contains decides. The first rules are those of SQLite's affinities.
_SQLITE_TYPES = {
    "INT": Type.INTEGER, "CHAR": Type.TEXT, "CLOB": Type.TEXT, "TEXT": Type.TEXT, "BLOB": Type.ANY, "REAL": Type.FLOAT,
    "FLOA": Type.FLOAT, "DOUB": Type.FLOAT, "DATETIME": Type.TIME, "TIMESTAMP": Type.TIME, "DATE": Type.DATE,
}
_SQLITE_KEYS = """
    SELECT i.name AS id, CASE WHEN NOT i.partial THEN c.name END AS name,
        'COLLATE "' || replace(c.coll, '"', '""') || '" =' AS detail
    FROM pragma_index_list(?, ?) i, pragma_index_xinfo(i.name, ?) c
    WHERE i."unique" AND c."key" = 1"""
# SQLite looks for a table in the database temp first, which has the number 1.
_SQLITE_REPLACES = re.compile(r"\bON\s+CONFLICT\s+(REPLACE|IGNORE)\b", re.IGNORECASE)


def sqlite_schema(session: Session, table: str) -> Any:
    """Returns the name of the database in which SQLite finds a table."""
    return session.query(FIND_SCHEMA, [table])[0][0]


def _read_sqlite(session: Session, name: Name) -> Catalog:
    table, schema = name[-1], name[0] if len(name) > 1 else None
    rows = session.query('SELECT name, type, "notnull", dflt_value, pk FROM pragma_table_info(?, ?)', (table, schema))
    if not rows:
        return Catalog([], [])
    keys = list(_grouped(session.query(_SQLITE_KEYS, (table, schema, schema))).values())
    primary = [(each, declared.upper()) for each, declared, _, _, position in rows if position]
    rowid = primary[0][0] if len(primary) == 1 and primary[0][1] == "INTEGER" else None  # it has no index

    columns = []
    for each, declared, required, default, _ in rows:
        kind = next((kind for word, kind in _SQLITE_TYPES.items() if word in declared.upper()), Type.NUMERIC)
        kind = Type.ANY if not declared else kind
        has_default = default is not None or each == rowid
        columns.append(Column(SQLITE, each, declared or "any", kind, not required, has_default))

    home = quote(schema or sqlite_schema(session, table), SQLITE)
    definitions = session.query(f"SELECT sql FROM {home}.sqlite_master WHERE name = ? COLLATE NOCASE", [table])
    return Catalog(columns, keys if rowid is None else [*keys, {rowid: "="}], schema=home,
                   replaces=any(_SQLITE_REPLACES.search(sql) for sql, in definitions))
