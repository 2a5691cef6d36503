"""Tells a key that has no row from one whose row PostgreSQL's row-level security hides."""

from typing import Any, Sequence

from ....exceptions import ConfigError
from ..drivers import POSTGRES
from ..errors import is_invalid_statement
from ..session import Session
from .layout import Layout

# The table's own name, and the policies that decide which of its rows this role sees.
_POLICIES = """
    SELECT quote_ident(relname) AS name, polpermissive AS permits, pg_get_expr(polqual, polrelid) AS condition
    FROM pg_policy JOIN pg_class c ON c.oid = polrelid
    WHERE polrelid = to_regclass(?::text) AND polcmd IN ('r', '*') AND polqual IS NOT NULL AND EXISTS (
        SELECT 1 FROM unnest(polroles) AS r WHERE CASE r WHEN 0 THEN true ELSE pg_has_role(r, 'USAGE') END)"""


def require_visible(session: Session, layout: Layout, key: Sequence[Any]) -> None:
    """Raises unless the policies would show any row with a key, whatever its other columns hold."""
    # A condition may have a question mark as an operator, so its statement can have no parameters.
    [literals] = session.query("SELECT " + ", ".join(f"quote_literal(?::text) AS c{i}" for i in range(len(key))), key)
    parts = ", ".join(f"{text}::{column.cast} AS {column.quoted}" for text, column in zip(literals, layout.keys))

    def admits(name: str, condition: str) -> bool:
        if f"{name}.*" in condition:  # it depends on the whole row
            return False
        try:
            return bool(session.query(f"SELECT {condition} FROM (SELECT {parts}) AS {name}")[0][0])
        except Exception as error:
            if is_invalid_statement(error, POSTGRES):  # it depends on another column
                return False
            raise

    policies = session.query(_POLICIES, [layout.table])
    permitted = any(admits(name, condition) for name, permits, condition in policies if permits)
    if not permitted or not all(admits(name, condition) for name, permits, condition in policies if not permits):
        raise ConfigError(
            f"row-level security may hide the row of the key ({', '.join(map(repr, key)):.200}) in {layout.table}, so "
            "its total is unknown. Connect as a role with BYPASSRLS, or one whose policies admit the row by its key")
