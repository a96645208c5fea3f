import { EnvHttpProxyAgent, setGlobalDispatcher } from "undici";

; // replaced by the guide's line
const response = await fetch(process.argv[2]);
console.log(await response.text());
