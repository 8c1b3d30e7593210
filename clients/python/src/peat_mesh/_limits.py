"""The limits and default durations of the client."""

CONNECT_SECS_MAX = 5.0
CONNECTIONS_COUNT_MAX = 256

# The default of `timeout_secs`. A node ends a query after 5 s.
TIMEOUT_SECS = 15.0
# For events, files and imports. A node sends a comment every 15 s, and can wait 30 s for the provider of a file.
STREAM_SILENCE_SECS_MAX = 45.0
# The default of `acks_timeout_secs`, as at the node.
ACKS_TIMEOUT_SECS = 2.0

# The default of `retry_secs`.
RETRY_SECS = 30.0
PAUSE_SECS_MIN = 0.05
PAUSE_SECS_MAX = 5.0

# How often a client at another node asks whether its first one is ready.
RETURN_EVERY_SECS = 30.0
# For that question, and for the cause of a broken upload.
PROBE_SECS_MAX = 2.0
REFUSAL_BYTES_MAX = 64 * 1024
# After this time, `create` asks for the prefix again. A new invitation can change it.
PREFIX_SECS_MAX = 60.0
# The uptime of a node counts whole seconds, so it has changed after this time.
UPTIME_SECS_MAX = 2.0

# The largest page that a node sends.
PAGE_DOCUMENTS_MAX = 1000
# How many notes about queries a client remembers, so that it logs each of them only once.
LOGGED_NOTES_COUNT_MAX = 1000
# An oversized document has up to 12 MiB.
EVENT_BYTES_MAX = 16 * 1024 * 1024
UPLOAD_PIECE_BYTES = 256 * 1024

# One request of a resumable upload, which stays in memory. A file that fits into the smallest one needs no such upload.
TUS_PIECE_BYTES_MIN = 32 * 1024
TUS_PIECE_BYTES_MAX = 8 * 1024 * 1024
# Pieces grow while they take less time.
TUS_PIECE_SECS = 2.0
# After this many failed pieces without progress, the file goes in one request. Each failure halves the pieces.
TUS_FAILURES_COUNT_MAX = 10
# If this many requests in a row find an upload, its pieces will probably find it, too.
TUS_PROBES_COUNT = 4
# Behind a load balancer that spreads requests: most attempts of the whole file, and after that of each piece.
SPREAD_WHOLE_COUNT_MAX = 3
SPREAD_PIECE_COUNT_MAX = 16

# One request of an import, which stays in memory for a retry. Its last record can exceed the bytes.
IMPORT_PART_RECORDS_MAX = 1000
IMPORT_PART_BYTES_MAX = 1024 * 1024
IMPORT_ERRORS_COUNT_MAX = 100

# How long a local node gets to stop before it is killed. It gives requests 10 s, and then its peers 10 s.
STOP_SECS_MAX = 60.0
