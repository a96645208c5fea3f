// The service payments: node payments.js PORT. See README.md.
"use strict";

const http = require("node:http");
const { json } = require("node:stream/consumers");

if (!process.env.http_proxy) {
  console.error("http_proxy is not set: start this application with muster run --proxy");
  process.exit(2);
}
const proxy = new URL(process.env.http_proxy);
const port = Number(process.argv[2]);
const agent = new http.Agent({ keepAlive: true, timeout: 30_000 }); // closes idle connections before the proxy does

// Calls a service. Node.js before 22.21 ignores http_proxy, so the call goes to the proxy with the service in the header Host.
// In later versions, fetch(`http://${service}${path}`) is enough.
// The trace headers connect it with the incoming request.
async function get(service, path, incoming) {
  const headers = { host: service };
  for (const name of ["traceparent", "tracestate"]) {
    if (name in incoming.headers) headers[name] = incoming.headers[name];
  }
  const response = await new Promise((resolve, reject) => {
    http.get(proxy, { path, headers, agent, signal: AbortSignal.timeout(30_000) }, resolve).on("error", reject);
  });
  if (response.statusCode !== 200) {
    response.resume();
    throw new Error(`GET http://${service}${path}: status ${response.statusCode}`);
  }
  return json(response);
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
  process.on(signal, () => {
    server.close();
    server.closeIdleConnections();
  });
}
