"""The application behind nginx in `steady --cases production`.

gunicorn serves `page`. The file that MODE names has the status, the seconds that a page takes, and
the seconds that a health check takes. As a program, this serves idle WebSockets on a unix socket.
"""

import base64
import hashlib
import http.client
import os
import socketserver
import sys
import time

PAGE = b"<p>A paragraph of the page.</p>\n" * 300
# RFC 6455, section 1.3.
WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"


def page(environ, start_response):
    with open(os.environ["MODE"], encoding="ascii") as mode:
        status, page_seconds, check_seconds = mode.read().split()
    time.sleep(float(page_seconds if environ["PATH_INFO"] == "/" else check_seconds))
    reason = http.client.responses[int(status)]
    start_response(f"{status} {reason}", [("Content-Length", str(len(PAGE)))])
    return [PAGE]


class WebSocket(socketserver.StreamRequestHandler):
    def handle(self):
        self.rfile.readline()
        key = http.client.parse_headers(self.rfile)["Sec-WebSocket-Key"]
        accept = base64.b64encode(hashlib.sha1((key + WEBSOCKET_GUID).encode()).digest())
        self.wfile.write(
            b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
            b"Sec-WebSocket-Accept: " + accept + b"\r\n\r\n"
        )
        self.rfile.read()


if __name__ == "__main__":
    socketserver.ThreadingUnixStreamServer(sys.argv[1], WebSocket).serve_forever()
