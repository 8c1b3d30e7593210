"""An HTTP server for `peat-mesh-node follow`, on 127.0.0.1 and the port in PORT. It handles one request at a time, to keep the order."""

import json
import os
from http.server import BaseHTTPRequestHandler, HTTPServer


def serve(store):
    """Calls `store` with the list of changes of each request. If it raises an exception, `follow` repeats the request."""

    class Handler(BaseHTTPRequestHandler):
        timeout = 60

        def do_POST(self):
            body = self.rfile.read(int(self.headers["content-length"]))
            try:
                # A page in a browser cannot send this type to another site.
                if self.headers["content-type"] != "application/json":
                    raise ValueError("expected application/json")
                changes = json.loads(body)
                store(changes if isinstance(changes, list) else [changes])
                status, text = 200, ""
            except Exception as error:
                status, text = 500, repr(error)
            self.send_response_only(status)
            self.end_headers()
            self.wfile.write(text.encode())

    server = HTTPServer(("127.0.0.1", int(os.environ.get("PORT", 9000))), Handler)
    print(f"Listening on http://127.0.0.1:{server.server_port}", flush=True)
    server.serve_forever()
