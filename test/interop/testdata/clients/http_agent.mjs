import http from "node:http";
import { ProxyAgent } from "proxy-agent";

; // replaced by the guide's line
http.get(process.argv[2], (response) => response.pipe(process.stdout));
