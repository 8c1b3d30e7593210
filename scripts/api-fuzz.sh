#!/usr/bin/env bash
# Sends generated requests to a node, and compares every response with the OpenAPI document. Takes about two minutes.
# Fails on a server error, and on a status, header or body that the document does not describe.
# EXAMPLES=200 sends more requests for each route, SEED=7 sends others. NODE=target/debug/peat-mesh-node tests this program
# instead of compiling one.
set -euo pipefail
cd "$(dirname "$0")/.."

tools=${CARGO_TARGET_DIR:-$PWD/target}
if [ -z "${NODE:-}" ]; then
    cargo build --locked --all-features --bin peat-mesh-node
    NODE=$tools/debug/peat-mesh-node
fi
schemathesis=$tools/schemathesis-venv/bin/schemathesis
if ! "$schemathesis" --version 2>/dev/null | grep -F 4.32.5 >/dev/null; then
    python3 -m venv --clear "$tools/schemathesis-venv"
    "$tools/schemathesis-venv/bin/pip" install --quiet --disable-pip-version-check schemathesis==4.32.5
fi

work=$(mktemp -d)
nodes=()
finish() {
    if [ ${#nodes[@]} -gt 0 ]; then
        kill "${nodes[@]}" 2>/dev/null || true
        wait "${nodes[@]}" || true
    fi
    rm -rf "$work"
}
trap finish EXIT

PEAT_FORMATION_SECRET=$("$NODE" secret)
export PEAT_FORMATION_SECRET PEAT_DISCOVERY=static PEAT_BROKER_PORT=0 PEAT_IROH_BIND_PORT=0 NO_COLOR=1

# Starts a node and sets `api` to its address.
start() { # start NAME
    : >"$work/$1.log"
    HOSTNAME=$1 PEAT_DATA_DIR=$work/$1 "$NODE" >"$work/$1.log" 2>&1 &
    nodes+=($!)
    for ((tenth = 0; tenth < 300; tenth++)); do
        api=$(sed -n 's/.*Broker listening on \(http:[^ ]*\).*/\1/p' "$work/$1.log")
        if [ -n "$api" ]; then return; fi
        kill -0 "${nodes[-1]}" 2>/dev/null || break
        sleep 0.1
    done
    cat "$work/$1.log" >&2
    exit 1
}

# With a peer, the responses about peers and replicas have content. The peer needs a list, too, even if only with itself.
export PEAT_STATIC_PEERS=peer@127.0.0.1:1
start peer
port=$(curl -sf "$api/api/v1/node" | sed -n 's/.*0\.0\.0\.0:\([0-9]*\).*/\1/p')
PEAT_STATIC_PEERS=peer@127.0.0.1:$port
start node
# Waits until the peer has the document.
curl -sf -X PUT -H 'content-type: application/json' -d '{"runways": 4}' \
    "$api/api/v1/documents/airports/EDDF?acks=2&timeout_ms=30000" >/dev/null

cat >"$work/hooks.py" <<'EOF'
import json

import schemathesis
from hypothesis import strategies as any_of

value = any_of.none() | any_of.integers() | any_of.text() | any_of.lists(any_of.floats(allow_nan=False), max_size=3)
line = any_of.fixed_dictionaries({
    "collection": any_of.sampled_from(["airports", "notes", "a b"]),
    "id": any_of.sampled_from(["EDDF", "LSZH", ""]),
    "document": any_of.dictionaries(any_of.text(max_size=8), value, max_size=5),
})
lines = any_of.lists(line.map(json.dumps) | any_of.text(), max_size=20).map("\n".join)
schemathesis.serializer.alias("application/x-ndjson", "text/plain")
schemathesis.serializer.alias("application/offset+octet-stream", "application/octet-stream")


@schemathesis.hook
def before_generate_body(context, strategy):
    return lines if context.operation.path in ("/api/v1/import", "/api/v1/backup") else strategy


@schemathesis.hook
def map_query(context, query):
    """Removes one of two groups of parameters that exclude each other."""
    if query and "aggregate" in query:
        excluded = ["aggregate", "group"] if "explain" in query else ["order", "limit", "after", "fields"]
        query = {name: value for name, value in query.items() if name not in excluded}
    return query
EOF
cat >"$work/schemathesis.toml" <<EOF
hooks = "$work/hooks.py"

# The document describes these three for all writes: a node can be busy, its disk full, and its peers late.
[checks]
not_a_server_error.expected-statuses = ["2xx", "3xx", "4xx", 503, 504, 507]
# Valid values can be refused because they do not fit together, and a node ignores members that it does not know.
positive_data_acceptance.enabled = false
negative_data_rejection.enabled = false
# A new blob has no fetch, and a deleted blob still has a status.
ensure_resource_availability.enabled = false
use_after_free.enabled = false
# tus demands 412 for a request without its version.
missing_required_header.expected-statuses = [400, 401, 403, 406, 412, 415, 422]

# Generated names alone would find no document, and generated expressions would never be valid.
[dictionaries]
collections = { values = ["airports", "notes"] }
ids = { values = ["EDDF", "LSZH", "a"] }
filters = { values = ["true", "doc.runways > 2", "doc.name.startsWith('F') || id == 'a'", "has(doc.position)"] }
fields = { values = ["doc.name", "doc.name,doc.position.h", "doc"] }
orders = { values = ["id", "-doc.runways,id", "doc.name"] }
functions = { values = ["count", "count,sum(doc.runways)", "min(doc.name),max(doc.name)"] }
conditions = { values = ["*", "\"0123456789abcdef\""] }
# There are two nodes, and waiting for a third one would take most of the time.
acks = { values = [1, 2] }

[parameters]
"path.collection" = { dictionary = "collections", probability = 0.9 }
"path.id" = { dictionary = "ids", probability = 0.9 }
"query.acks" = { dictionary = "acks" }
"query.filter" = { dictionary = "filters", probability = 0.8 }
"query.fields" = { dictionary = "fields", probability = 0.8 }
"query.order" = { dictionary = "orders", probability = 0.8 }
"query.after" = { dictionary = "ids", probability = 0.8 }
"query.aggregate" = { dictionary = "functions", probability = 0.8 }
"query.group" = { dictionary = "fields", probability = 0.8 }
"header.If-Match" = { dictionary = "conditions", probability = 0.8 }
"body.collection" = { dictionary = "collections", probability = 0.9 }
"body.filter" = { dictionary = "filters", probability = 0.8 }
"body.fields" = { dictionary = "fields", probability = 0.8 }
"body.order" = { dictionary = "orders", probability = 0.8 }
"body.aggregate" = { dictionary = "functions", probability = 0.8 }
"body.group" = { dictionary = "fields", probability = 0.8 }
"body.operations[*].collection" = { dictionary = "collections", probability = 0.9 }
"body.operations[*].id" = { dictionary = "ids", probability = 0.9 }
"body.geo" = { dictionary = "fields", probability = 0.8 }
"query.wait_ms" = 100
EOF

cd "$work" # for the files that schemathesis writes
# These routes send events until the client disconnects, and `put_network` and `put_take` would disconnect the peer.
"$schemathesis" --config-file "$work/schemathesis.toml" run "$api/api/v1/openapi.json" \
    --exclude-operation-id watch_events --exclude-operation-id open_websocket --exclude-operation-id watch_fetch --exclude-operation-id put_network \
    --exclude-operation-id open_rxdb \
    --exclude-operation-id put_take --max-examples "${EXAMPLES:-50}" --seed "${SEED:-1}" --generation-database none --request-timeout 40 --warnings off

for log in "$work"/*.log; do
    if grep -E 'panicked| ERROR ' "$log"; then exit 1; fi
done
