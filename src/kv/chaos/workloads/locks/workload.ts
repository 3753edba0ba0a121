/** Locks are taken in short turns, which race with the end of a lease, and in long turns, which last through faults. */
import type { Workload } from '../workload.ts';
import { locksChecker } from './checker.ts';
import { CONTENDERS, longTurns } from './long-turns.ts';
import { shortTurns } from './short-turns.ts';

const SHORT_TURN_CLIENTS = 3;

export const LOCKS: Workload = {
  name: 'locks',
  description:
    'contended locks with short and long leases; one holder at a time, in order of arrival, with rising tokens',
  isUnmeasured: true,
  clients: SHORT_TURN_CLIENTS + CONTENDERS,
  start(context) {
    const [short, long] = [shortTurns(context), longTurns(context)];
    return {
      ...long,
      step: (client, random) => (client.index < SHORT_TURN_CLIENTS ? short : long).step(client, random),
      finish: async (client) => void (await Promise.all([short.finish(client), long.finish(client)])),
    };
  },
  checker: locksChecker,
};
