import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { Replica } from '../../../src/raft/runtime/replica.ts';
import { runJobs } from './pool.ts';
import { Simulation } from './simulation.ts';
import type { Report } from './worker.ts';

describe('Simulation', () => {
  it('passes a few short seeds, and repeats one exactly', { tags: 'slow' }, async () => {
    const jobs = [3, 11, 12, 13, 3].map((seed) => ({ seed, seconds: 8, only: null }));
    const results: Report['result'][] = [];
    const lost = vi.fn();
    // The bundled worker is faster than running the seeds under vitest.
    await runJobs({ workers: 1, next: () => jobs.shift(), done: ({ result }) => results.push(result), lost });
    expect(lost).not.toHaveBeenCalled();
    for (const { seed, violation, operations } of results) {
      expect(violation, `seed ${seed}`).toBeNull();
      expect(operations.ok).toBeGreaterThan(0);
    }
    expect(results[0]!.operations.redisWrites).toBeGreaterThan(0);
    expect(results[4]).toEqual(results[0]);
    expect(results[1]!.digest).not.toBe(results[0]!.digest);
  });

  it('reports an exception as a violation, with its stack', async () => {
    const tick = vi.spyOn(Replica.prototype, 'tick').mockImplementation(() => {
      throw new Error('injected');
    });
    onTestFinished(() => tick.mockRestore());
    const { violation, trace } = await new Simulation({ seed: 3, seconds: 8, keepTrace: false }).run();
    expect(violation).toMatch(/injected.*replica-host\.ts/s);
    expect(trace.at(-1)).toMatch(/VIOLATION .*injected/);
  });
});
