/** Kills or pauses one worker, while the other workers of its node go on serving the shared ports. */
import { workerIdOf, workerNameOf } from '../../../raft/transport/worker-id.ts';
import { workerWith } from './aim.ts';
import { drawVictims, type Fault, type FaultContext, type Nemesis } from './nemesis.ts';

function nemesis(
  variant: string,
  description: string,
  strike: (context: FaultContext, node: string, worker: number) => Fault | null,
): Nemesis {
  return {
    name: `worker:${variant}`,
    description,
    needs: [],
    needsWorkers: true,
    async inject(context) {
      const { testbed, monitor, random } = context;
      const node = drawVictims(context, testbed.ids)[0]!;
      const led = monitor.shards.find(({ id }) => monitor.leaderOf(id) === node);
      const isAtLeader = led !== undefined && random.chance(0.5);
      return strike(context, node, isAtLeader ? workerWith(context, node, led.id) : random.int(1, testbed.workers));
    },
  };
}

const nameOf = (node: string, worker: number): string => workerNameOf(workerIdOf(node, worker));

export const WORKER_FAULTS: readonly Nemesis[] = [
  nemesis('kill', 'with --workers: kill -9 of one worker, which its node restarts', ({ testbed }, node, worker) =>
    testbed.killWorker(node, worker) ? { what: `kill -9 ${nameOf(node, worker)}` } : null,
  ),
  nemesis('stop', 'with --workers: SIGSTOP of one worker, then SIGCONT', ({ testbed }, node, worker) => {
    testbed.pause(node, worker);
    return { what: `SIGSTOP ${nameOf(node, worker)}`, heal: async () => testbed.resume(node, worker) };
  }),
];
