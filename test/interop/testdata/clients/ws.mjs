import { HttpsProxyAgent } from "https-proxy-agent";
import WebSocket from "ws";

const url = process.argv[2].replace("http:", "ws:");
const socket = new WebSocket(url); // replaced by the guide's line
socket.on("message", (message) => console.log(message.toString()));
