// Serves the handlers on a loopback port for as long as the program runs.

import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { mkdtempDisposableSync } from "node:fs";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import { environment, writeConfigs } from "./config.ts";
import type { Declarations } from "./declarations.ts";
import { receive, sharedSecret } from "./delivery.ts";
import { supervise } from "./program.ts";

export interface RunOptions {
  /** Options of `aftercommit consume`, such as `--listen`. */
  args?: string[];
  /** Posts to the route that calls `receive`, instead of serving the handlers. */
  url?: string;
  /** Shuts the worker down gracefully. */
  signal?: AbortSignal;
}

/** Starts the server and then the program, and stops them in the opposite order. */
export async function work<Tx>(bus: Declarations<Tx>, { args = [], url, signal }: RunOptions): Promise<number> {
  using folder = mkdtempDisposableSync(join(tmpdir(), "aftercommit-"));
  const configs = writeConfigs(bus, folder.path);
  if (configs.length === 0 && Object.keys(bus.settings).length > 0) {
    throw new Error("the bus has settings but no handler; pass the relay's settings as options instead");
  }
  const secret = url ? sharedSecret() : `whsec_${randomBytes(32).toString("base64")}`;
  using server = url ? undefined : await serve(bus, secret);
  const env = { ...environment(bus), AFTERCOMMIT_HANDLER_URL: url ?? server?.url, AFTERCOMMIT_SECRET: secret };
  const command = configs.length > 0 ? "consume" : "relay";
  return await supervise([command, "--parent", String(process.pid), ...configs, ...args], env, signal);
}

async function serve<Tx>(bus: Declarations<Tx>, secret: string): Promise<Disposable & { url: string }> {
  async function respond(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { status, text } = await receive(bus, secret, request.headers, await buffer(request));
    response.writeHead(status, { "content-type": "text/plain; charset=utf-8" }).end(text);
  }

  // The program closes idle connections itself.
  const server = createServer({ keepAliveTimeout: 0 }, (request, response) => {
    // It has stopped sending this request, and sends the messages again.
    respond(request, response).catch(() => response.destroy());
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/`,
    [Symbol.dispose]: () => server.close().closeAllConnections(),
  };
}
