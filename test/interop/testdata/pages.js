// An application for TestIngressIsNoWorseThanCaddy: pages.js HOST PORT. It logs each query string.
//
//   /page       needs the only processor for 100 ms, so an instance serves ten in a second
//   /mood/M     changes /page: "cold" makes it ten times slower, a number is its status, and "well" ends both
//   /status/N   responds with this status, without reading the request body
//   /wait/N     responds after N seconds, and needs no processor
//   /upload     reads the request body
//   /video      sends 1 MB with a Content-Length, in 50 s
//   /events     sends server-sent events (only here)
//   /file       sends a late body even for HEAD (only in pages.py)
//   /hang-up    closes the connection
//   /crash      ends the process
const http = require('http');
const { setTimeout: sleep } = require('timers/promises');

let processor = Promise.resolve();
let mood = 'well';

async function handle(request, response) {
  const [path, query] = request.url.split('?');
  const [, kind, argument] = path.split('/');
  if (query) console.log('received', query);

  switch (kind) {
    case 'page':
      if (Number(mood)) return response.writeHead(Number(mood)).end();
      await (processor = processor.then(() => sleep(mood === 'cold' ? 1000 : 100)));
      return response.end(`version ${process.env.VERSION}`);
    case 'mood':
      mood = argument;
      break;
    case 'status':
      response.statusCode = Number(argument);
      break;
    case 'wait':
      await sleep(1000 * argument);
      break;
    case 'upload':
      return request.resume().on('end', () => response.end());
    case 'video':
      response.setHeader('Content-Length', 1e6);
      for (let n = 0; n < 1000 && !response.destroyed; n++) {
        response.write('x'.repeat(1000));
        await sleep(50);
      }
      break;
    case 'events':
      return response.writeHead(200, { 'Content-Type': 'text/event-stream' }).write('data: first\n\n');
    case 'hang-up':
      return request.socket.destroy();
    case 'crash':
      process.exit(1);
  }
  response.end();
}

http.createServer(handle).listen(process.argv[3], process.argv[2]);
