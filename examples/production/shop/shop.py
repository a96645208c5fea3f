"""The shop. It has no code for discovery, TLS or retries: muster run does that."""

import os
from contextlib import closing

import psycopg2
import requests
from flask import Flask, abort

PRICE = 3

app = Flask(__name__)


def query(statement, *values):
    """Returns the first row. The variables PGUSER and PGPASSWORD have the login."""
    connection = psycopg2.connect(host="127.0.0.1", port=os.environ["POSTGRES_PORT"])
    with closing(connection), connection, connection.cursor() as cursor:
        cursor.execute(statement, values)
        return cursor.fetchone()


def call_payments(method, path, body=None):
    """requests sends the call to the proxy in the variable http_proxy."""
    response = requests.request(method, f"http://payments{path}", json=body, timeout=10)
    response.raise_for_status()
    return response.json()


@app.get("/health")
def health():
    """Calls no other service, because an outage of that one must not take the shop out of discovery."""
    return "ok"


@app.get("/")
def home():
    return {"price": PRICE, "version": os.environ["VERSION"]}


@app.get("/checkout")
def checkout():
    return call_payments("GET", "/methods")


@app.post("/orders")
def place_order():
    charge = call_payments("POST", "/charges", {"amount": PRICE})
    (order,) = query("INSERT INTO orders (charge) VALUES (%s) RETURNING id", charge["id"])
    return {"order": order}


@app.get("/orders/<int:order>")
def show_order(order):
    row = query("SELECT shipped FROM orders WHERE id = %s", order)
    if row is None:
        abort(404)
    return {"order": order, "shipped": row[0]}
