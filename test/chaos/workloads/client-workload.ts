/** Runs a workload from `src/kv/chaos/client-workloads` against real nodes. */
import {
  type Call,
  type ClientWorkload,
  type Environment,
  REJECTIONS,
} from '../../../src/kv/chaos/client-workloads/workload.js';
import { sleep } from '../../../src/kv/chaos/support/sleep.js';
import { Clients } from './clients.js';
import type { Finding, Workload } from './workload.js';

const CLIENTS = 3;
/** The nodes agree on the time to within about 200 ms, and a clock fault takes a moment to be noticed. */
const EARLY_MS = 500;

export const clientWorkload = (
  name: string,
  description: string,
  create: (env: Environment) => ClientWorkload,
): Workload => ({
  name,
  description,
  start(context) {
    const clients = new Clients(name, CLIENTS, context);
    const calls: Call[] = [];
    const findings: Finding[] = [];
    const workload = create({
      prefix: `${context.prefix}${name}/`,
      rejections: REJECTIONS,
      now: context.now,
      earlyMs: () => EARLY_MS,
      sleep,
      log: (call) => calls.push(call),
      fail: (message) => findings.push(clients.finding(message)),
    });
    return {
      history: clients.history,
      calls,
      prepare: async () => workload.prepare?.(clients.unpinned),
      run: () => clients.loop((client, random) => workload.step(client.plain, random)),
      finish: () => workload.finish(clients.first.plain),
      needsFinish: workload.needsFinish ?? false,
      check: () => findings,
      close: () => clients.close(),
    };
  },
});
