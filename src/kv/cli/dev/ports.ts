/** Checks that the ports of a development cluster are free before starting it. */

import { createServer } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { CliError } from '../common/errors.ts';

const HOST = '127.0.0.1';
const RETRY_MS = 100;

/** Returns the bind error code, or null if the port is free. */
function probe(port: number): Promise<string | null> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once('error', (error: NodeJS.ErrnoException) => resolve(error.code ?? error.message));
    server.listen({ host: HOST, port, exclusive: true }, () => server.close(() => resolve(null)));
  });
}

/** Throws for the first port that is still unavailable after `waitMs`. */
export async function checkPorts(ports: readonly number[], waitMs: number): Promise<void> {
  const endMs = performance.now() + waitMs;
  for (const port of ports) {
    for (;;) {
      const code = await probe(port);
      if (code === null) break;
      if (performance.now() < endMs) {
        await sleep(RETRY_MS);
        continue;
      }
      const why = code === 'EADDRINUSE' ? 'is already in use' : `is unavailable (${code})`;
      throw new CliError(`port ${port} ${why}; free it or use a different --port`);
    }
  }
}
