"""Stands in for the API server of Kubernetes in check.sh. The metadata of its only endpoint shows the caller's token."""
import http.server
import json


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        token = self.headers["Authorization"].split()[1]
        item = {
            "metadata": {"labels": {"muster.service": "copied", "muster.meta.token": token}},
            "ports": [{"port": 80}],
            "endpoints": [{"addresses": ["10.0.0.8"]}],
        }
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"items": [item]}).encode())


http.server.HTTPServer(("127.0.0.1", 6443), Handler).serve_forever()
