import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { runJobs } from './pool.js';

/** What becomes of seeds 1 to 3 in a checkout whose worker is this. */
async function fates(worker: string): Promise<string[]> {
  const root = mkdtempSync(join(tmpdir(), 'quorate-pool-'));
  onTestFinished(() => rmSync(root, { recursive: true }));
  mkdirSync(join(root, 'test/sim'), { recursive: true });
  writeFileSync(join(root, 'test/sim/worker.ts'), worker);
  const jobs = [1, 2, 3].map((seed) => ({ seed, seconds: 1, only: null }));
  const told: string[] = [];
  await runJobs({
    root,
    workers: 1,
    next: () => jobs.shift(),
    done: ({ result }) => told.push(`${result.seed} done`),
    lost: ({ seed }, why) => told.push(`${seed}: ${why}`),
  });
  return told;
}

describe('a search for seeds', () => {
  it.each([
    ['SIGKILL', "process.kill(process.pid, 'SIGKILL')"],
    ['1', 'process.exit(1)'],
  ])('names the seed over which a worker ends with %s, and goes on', async (end, die) => {
    const worker = `
      process.on('message', ({ seed }) => (seed === 2 ? ${die} : process.send({ result: { seed } })));
      process.send('ready');`;
    expect(await fates(worker)).toEqual(['1 done', `2: its process ended with ${end}`, '3 done']);
  });

  it('blames no seed for a worker that does not start: a mutant would count as found', async () => {
    await expect(fates('process.exit(1)')).rejects.toThrow('outside of any seed');
  });
});
