/** Runs the checker of a workload on a history, as if it had been saved and read back. */
import type { Call, CheckEnvironment, Checker } from '../../src/kv/chaos/workloads/calls.ts';

/** Returns each violation, with the names of its evidence. By default, calls succeed and run one after another. */
export function replay(create: (env: CheckEnvironment) => Checker, calls: readonly Partial<Call>[], finishes = true) {
  const violations: [message: string, evidence: string][] = [];
  const checker = create({
    prefix: 'p/',
    earlyMs: () => 0,
    fail: (message, evidence) => violations.push([message, evidence.map(({ name }) => name).join(' ')]),
  });
  for (const [i, call] of calls.entries()) {
    const defaults = { name: `${i}`, callMs: 10 * i, returnMs: 10 * i + 5, outcome: 'committed' };
    checker.observe(JSON.parse(JSON.stringify({ ...defaults, ...call })));
  }
  if (finishes) checker.finish();
  return violations;
}
