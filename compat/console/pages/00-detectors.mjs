// Checks the walk itself: a page with one fault of each kind must cause one problem of each kind.
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";

async function serve(handler) {
  const server = createServer(handler).listen(0, "127.0.0.1");
  await once(server, "listening");
  return [server, `http://127.0.0.1:${server.address().port}`];
}

export default {
  async detectors(_, site) {
    let reached = false;
    const [other, otherOrigin] = await serve((_, response) => ((reached = true), response.end()));
    const [faulty, origin] = await serve((_, response) => {
      response.writeHead(200, { "Content-Type": "text/html", "Content-Security-Policy": "style-src 'none'" });
      response.end(`<!doctype html><html lang="en"><title>Faults</title><main><p style="color: red">${site.markup}</p>
        <button></button><pre>${"wide ".repeat(20)}</pre><img alt="" src="${otherOrigin}/"><script>undefinedFunction()</script></main>`);
    });
    try {
      const tab = await site.tab(origin);
      tab.screenshots = "";
      await tab.go("/", "wide");
      await tab.check("faults");
      const found = [...tab.problems].join("\n");
      tab.problems.clear();
      for (const kind of [/console error: .*undefinedFunction/, /CSP violation/, /request to another host/, /button-name/, /overflow in faults \(phone/, /markup in a string/]) {
        assert.match(found, kind);
      }
      assert(!reached, "the request to the other server was not blocked");
    } finally {
      for (const server of [other, faulty]) server.close().closeAllConnections();
    }
  },
};
