"""Keeps documents in a table of PostgreSQL: to_postgres.py postgresql://localhost/shop. See docs/reference/events.md."""

import json
import re
import sys

import psycopg

from receiver import serve

TABLE = "CREATE TABLE IF NOT EXISTS documents (collection text, id text, document jsonb NOT NULL, PRIMARY KEY (collection, id))"
STATEMENTS = {
    "put": """INSERT INTO documents VALUES (%(collection)s, %(id)s, %(document)s)
              ON CONFLICT (collection, id) DO UPDATE SET document = excluded.document""",
    "delete": "DELETE FROM documents WHERE collection = %(collection)s AND id = %(id)s",
    "reset": "DELETE FROM documents WHERE collection = %(collection)s",
}


def jsonb(document):
    """Returns JSON text with U+FFFD for U+0000, which PostgreSQL refuses."""
    return re.sub(r"(\\\\)|\\u0000", lambda found: found[1] or r"\ufffd", json.dumps(document))


def store(changes):
    # The end of the block commits, before `follow` gets its answer.
    with psycopg.connect(sys.argv[1]) as database:
        for change in changes:
            database.execute(STATEMENTS[change["action"]], {**change, "document": jsonb(change.get("document"))})


with psycopg.connect(sys.argv[1]) as first:
    first.execute(TABLE)
serve(store)
