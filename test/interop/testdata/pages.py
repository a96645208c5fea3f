"""A WSGI application for TestIngressIsNoWorseThanCaddy. pages.js is the same for Node.js, and lists the paths."""
import os
import socket
import threading
import time

processor = threading.Lock()
mood = "well"
FORGED = b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nforged"


def slowly(parts, pause):
    for part in parts:
        yield part
        time.sleep(pause)


def application(environ, start_response):
    global mood
    _, kind, argument, *_ = environ["PATH_INFO"].split("/") + [""]
    if environ["QUERY_STRING"]:
        print("received", environ["QUERY_STRING"], flush=True)

    def respond(status, body=b"", parts=None):
        start_response(f"{status} Status", [("Content-Length", str(len(body)))])
        return parts or [body]

    if kind == "page" and mood.isdigit():
        return respond(mood)
    if kind == "page":
        with processor:
            time.sleep(1 if mood == "cold" else 0.1)
        return respond(200, b"version " + os.environ["VERSION"].encode())
    if kind == "mood":
        mood = argument
    elif kind == "status":
        return respond(argument)
    elif kind == "wait":
        time.sleep(float(argument))
    elif kind == "upload":
        environ["wsgi.input"].read()
    elif kind == "video":
        return respond(200, b"x" * 1_000_000, slowly([b"x" * 1000] * 1000, 0.05))
    elif kind == "file":  # Like Django, it leaves it to the server to drop the body for HEAD.
        return respond(200, FORGED, slowly([b"", FORGED], 0.3))
    elif kind == "hang-up":
        environ["gunicorn.socket"].shutdown(socket.SHUT_RDWR)
    elif kind == "crash":
        os._exit(1)
    return respond(200)
