import http from "node:http";

http.get(process.argv[2], (response) => response.pipe(process.stdout));
