// The service payments: node payments.js PORT. See README.md.
"use strict";

const http = require("node:http");
const { json } = require("node:stream/consumers");

// muster run --proxy sets both variables, which make fetch send its requests through the proxy.
if (!process.env.http_proxy || process.env.NODE_USE_ENV_PROXY !== "1") {
  console.error("start this application with muster run --proxy; if https_proxy is set, also set NODE_USE_ENV_PROXY=1");
  process.exit(2);
}
const port = Number(process.argv[2]);

// Calls a service by its name. The trace headers connect the call with the incoming request.
async function get(service, path, incoming) {
  const headers = {};
  for (const name of ["traceparent", "tracestate"]) {
    if (name in incoming.headers) headers[name] = incoming.headers[name];
  }
  const url = `http://${service}${path}`;
  const response = await fetch(url, { headers, signal: AbortSignal.timeout(30_000) });
  if (!response.ok) {
    await response.body?.cancel();
    throw new Error(`GET ${url}: status ${response.status}`);
  }
  return response.json();
}

// Returns the status and the body of the response.
async function handle(request) {
  if (request.method !== "POST" || request.url !== "/charges") {
    return [404, { error: `${request.method} ${request.url} does not exist; try POST /charges` }];
  }
  const order = await json(request).catch(() => null);
  if (typeof order?.item !== "string" || !Number.isInteger(order.count)) {
    return [400, { error: "the body must be JSON with an item and a count" }];
  }
  const { price, served_by } = await get("orders", `/prices/${encodeURIComponent(order.item)}`, request);
  return [200, { total: price * order.count, served_by: [`payments:${port}`, ...served_by] }];
}

const server = http.createServer(async (request, response) => {
  const [status, body] = await handle(request).catch((error) => {
    console.error(error.message);
    return [502, { error: error.message }];
  });
  response.statusCode = status;
  response.setHeader("Content-Type", "application/json");
  if (!server.listening) response.setHeader("Connection", "close");
  response.end(JSON.stringify(body) + "\n");
});

server.listen(port, "127.0.0.1");

// The process ends when the running requests have finished.
for (const signal of ["SIGTERM", "SIGINT"]) {
  process.on(signal, () => server.close());
}
