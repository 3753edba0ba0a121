/** Allocates ports for test clusters, from a separate range per vitest worker. Callers must handle EADDRINUSE. */
import { PortRange } from '../../../src/kv/chaos/support/ports.ts';

const FIRST = 11_000;
const RANGE_PORTS = 2_500;
const RANGES = 8;

/** Vitest workers are numbered from 1. Other programs use the last range. */
const worker = Number(process.env['VITEST_POOL_ID'] ?? RANGES);
const range = new PortRange(FIRST + ((worker - 1) % RANGES) * RANGE_PORTS, RANGE_PORTS);

/** For `freePortWith`: the HTTP, peer and Redis ports of `quorate dev` with three nodes. */
export const DEV_OFFSETS = [0, 1, 2, 100, 101, 102, 200, 201, 202];

export const freePortWith = (offsets: readonly number[]): Promise<number> => range.freePortWith(offsets);

export const freePorts = (count: number): Promise<number[]> => range.freePorts(count);
