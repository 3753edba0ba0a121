import { describe, expect, it } from 'vitest';
import { runJobs } from './pool.ts';

/** Runs seeds 1 to 3 with a worker that consists of `contents`. */
async function outcomesWith(contents: string): Promise<string[]> {
  const jobs = [1, 2, 3].map((seed) => ({ seed, seconds: 1, only: null }));
  const outcomes: string[] = [];
  await runJobs({
    plugins: [{ name: 'fake-worker', setup: (build) => build.onLoad({ filter: /worker\.ts$/ }, () => ({ contents })) }],
    workers: 1,
    next: () => jobs.shift(),
    done: ({ result }) => outcomes.push(`${result.seed} done`),
    lost: ({ seed }, reason) => outcomes.push(`${seed}: ${reason}`),
  });
  return outcomes;
}

describe('runJobs', () => {
  it.each([
    ['SIGKILL', "process.kill(process.pid, 'SIGKILL')"],
    ['1', 'process.exit(1)'],
  ])('reports the seed whose worker exits with %s, and continues', { tags: 'slow' }, async (status, exit) => {
    const worker = `
      process.on('message', ({ seed }) => (seed === 2 ? ${exit} : process.send({ result: { seed } })));
      process.send('ready');`;
    expect(await outcomesWith(worker)).toEqual(['1 done', `2: worker exited with ${status}`, '3 done']);
  });

  it('rejects without blaming a seed if the worker does not start', async () => {
    await expect(outcomesWith('process.exit(1)')).rejects.toThrow('outside of any seed');
  });
});
