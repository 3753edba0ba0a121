/** The testbed on simulated time, disks and network. A seed repeats a run exactly. */
import { SimCluster } from '../../support/sim-cluster.ts';
import { addressOf } from '../../support/sim-machine.ts';
import { nodeIds, type Testbed, ZONES, zoneOf } from './testbed.ts';
import { measureTraffic, type Traffic } from './traffic.ts';

/** The default of `http.unready_delay_ms`. */
const UNREADY_DELAY_MS = 8_000;
const SERVICE_POLL_MS = 500;

interface SimulatedOptions {
  readonly shards: number;
  readonly seed: number;
  readonly onTraffic: (step: string, traffic: Traffic) => void;
}

/** A simulated node has no HTTP listener. This does the listener's job of delaying the removal of a drained node. */
function serveClients(cluster: SimCluster, id: string, inServiceMs = 0): void {
  const [{ service }, { nowMs }] = [cluster.node(id), cluster.scheduler];
  const lastMs = service.reason === 'drained' ? inServiceMs : nowMs;
  service.servesClients = nowMs - lastMs < UNREADY_DELAY_MS;
  cluster.machine(id).clock!.after(SERVICE_POLL_MS, () => serveClients(cluster, id, lastMs));
}

/** Runs `work` on a new cluster. Rejects if a node has logged an error. */
export async function withSimulation<T>(options: SimulatedOptions, work: (bed: Testbed) => Promise<T>): Promise<T> {
  const initial = nodeIds(ZONES.length);
  const cluster = new SimCluster({ nodes: initial.length, shards: options.shards, exactSeed: options.seed });
  // Each segment begins with the state of every group, which for 200 groups fills a segment of the tests' usual size.
  cluster.segmentBytes = 2 ** 22;
  const { scheduler, http, network } = cluster;
  const random = cluster.random.fork('clients');
  const bed: Testbed = {
    admin: http.client({ endpoints: initial.map((id) => `http://${id}`), timeoutMs: 60_000, direct: false, random }),
    nowMs: () => scheduler.nowMs,
    sleep: (durationMs) => new Promise((resolve) => scheduler.after(durationMs, resolve)),
    random: () => random.next(),
    async start(id) {
      if (!cluster.machines.has(id)) cluster.add(id, initial.map(addressOf));
      cluster.machine(id).labels = { zone: zoneOf(id) };
      await cluster.boot(id);
      serveClients(cluster, id);
    },
    kill: async (id) => cluster.kill(id),
    request: (id, path, body) =>
      http.send({
        ...(body === undefined ? { method: 'GET' } : { method: 'PUT', body: Buffer.from(body) }),
        url: `http://${id}${path}`,
        headers: {},
        timeoutMs: 15_000,
      }),
    measure: async (step, run) => options.onTraffic(step, await measureTraffic(network, run)),
  };
  await cluster.settle(Promise.all(initial.map(bed.start)));
  await cluster.untilHealthy();
  const result = await cluster.settle(work(bed), Number.POSITIVE_INFINITY);
  if (cluster.errors.length > 0) throw new Error(`nodes have logged errors:\n${cluster.errors.join('\n')}`);
  return result;
}
