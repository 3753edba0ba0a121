/** Runs a workload from `src/kv/chaos/client-workloads` against real nodes. */
import type { ClientWorkload } from '../client-workloads/workload.js';
import { Clients } from './clients.js';
import type { Workload, WorkloadContext } from './workload.js';

const CLIENTS = 3;

export const startWith =
  (create: (context: WorkloadContext) => ClientWorkload): Workload['start'] =>
  (context) => {
    const clients = new Clients(CLIENTS, context);
    const workload = create(context);
    return {
      prepare: async () => workload.prepare?.(clients.unpinned),
      run: () => clients.loop((client, random) => workload.step(client.plain, random)),
      finish: () => workload.finish(clients.first.plain),
      cleanUp: async () => workload.cleanUp?.(clients.first.plain),
      close: () => clients.close(),
    };
  };
