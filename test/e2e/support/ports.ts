/**
 * Allocates ports for test clusters, below the ephemeral range and from a separate range per vitest worker. A
 * concurrent test run can still take a port after it was probed, so callers must handle EADDRINUSE.
 */
import { createServer } from 'node:net';

const HOST = '127.0.0.1';
const FIRST = 11_000;
const RANGE_PORTS = 2_500;
const RANGES = 8;

/** Vitest workers are numbered from 1. Other programs use the last range. */
const worker = Number(process.env['VITEST_POOL_ID'] ?? RANGES);
const range = FIRST + ((worker - 1) % RANGES) * RANGE_PORTS;
let next = Math.floor(Math.random() * RANGE_PORTS);

/** For `freePortWith`: the HTTP, peer and Redis ports of `quorate dev` with three nodes. */
export const DEV_OFFSETS = [0, 1, 2, 100, 101, 102, 200, 201, 202];

function isFree(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once('error', () => resolve(false));
    server.listen({ host: HOST, port, exclusive: true }, () => server.close(() => resolve(true)));
  });
}

/** Returns a port P such that P + offset is free for each of `offsets`. */
export async function freePortWith(offsets: readonly number[]): Promise<number> {
  const span = Math.max(...offsets) + 1;
  for (let attempt = 0; attempt < 200; attempt++) {
    if (next + span > RANGE_PORTS) next = 0;
    const port = range + next;
    next += span;
    const free = await Promise.all(offsets.map((offset) => isFree(port + offset)));
    if (free.every(Boolean)) return port;
  }
  throw new Error(`no ${offsets.length} free ports between ${range} and ${range + RANGE_PORTS}`);
}

export async function freePorts(count: number): Promise<number[]> {
  const offsets = Array.from({ length: count }, (_, i) => i);
  const first = await freePortWith(offsets);
  return offsets.map((offset) => first + offset);
}
