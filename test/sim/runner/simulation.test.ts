import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { Replica } from '../../../src/raft/runtime/replica.js';
import { Simulation, type SimulationResult } from './simulation.js';

const SECONDS = 8;
const TIMEOUT_MS = 120_000;

const run = (seed: number): Promise<SimulationResult> =>
  new Simulation({ seed, seconds: SECONDS, keepTrace: false }).run();

/** Runs the seed through the command line and returns its trace digest. */
async function replayed(seed: number): Promise<string> {
  const args = [
    '--import',
    'tsx',
    join(import.meta.dirname, '../main.ts'),
    '--seed',
    `${seed}`,
    '--seconds',
    `${SECONDS}`,
  ];
  const { stdout } = await promisify(execFile)(process.execPath, args);
  const digest = /trace ([0-9a-f]{64})/.exec(stdout)?.[1];
  if (digest === undefined) throw new Error(`no trace in ${stdout}`);
  return digest;
}

describe('Simulation', () => {
  it(
    'is deterministic across runs and processes',
    async () => {
      const first = await run(3);
      const other = await run(4);
      const again = await run(3);
      expect(again.digest).toBe(first.digest);
      expect(again.steps).toBe(first.steps);
      expect(other.digest).not.toBe(first.digest);
      expect(await replayed(3)).toBe(first.digest);
    },
    TIMEOUT_MS,
  );

  it('reports an exception as a violation, with its stack', async () => {
    const tick = vi.spyOn(Replica.prototype, 'tick').mockImplementation(() => {
      throw new Error('out of the blue');
    });
    onTestFinished(() => tick.mockRestore());
    const { violation, trace } = await run(3);
    expect(violation).toMatch(/out of the blue.*replica-host\.ts/s);
    expect(trace.at(-1)).toMatch(/VIOLATION .*out of the blue/);
  });

  it.each([11, 12, 13, 14, 15, 16])(
    'passes seed %i',
    async (seed) => {
      const { violation, operations } = await run(seed);
      expect(violation).toBeNull();
      expect(operations.ok).toBeGreaterThan(0);
    },
    TIMEOUT_MS,
  );
});
