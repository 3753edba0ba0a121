/** Makes an open worker part of its node: reports its state to the supervisor, follows its directives and serves its calls. */
import { isDeepStrictEqual } from 'node:util';
import { nodeOfWorker, workerNumberOf } from '../../../raft/transport/worker-id.ts';
import { activeLevel, isIdTaken, LEVEL_6, type NodeEntry, type ShardMap, workersOf } from '../../../shardctrl/index.ts';
import type { ReadinessView } from '../../api/index.ts';
import { sharedRead } from '../../cluster/rpc/shared-read.ts';
import type { ClientGate } from '../../server/admission/client-gate.ts';
import type { Telemetry } from '../../telemetry/telemetry.ts';
import type { ClusterNode } from '../cluster-node.ts';
import type { Lifecycle } from '../lifecycle.ts';
import { systemClock } from '../system-ports.ts';
import { checksOfNode, checksOfServingWorker, isServing } from './node-readiness.ts';
import type { Membership, WorkerState } from './protocol.ts';
import type { SharedPorts } from './shared-ports.ts';
import type { SupervisorLink } from './supervisor-link.ts';

/** `/readyz` needs no token, so concurrent requests share one round of calls, and the rounds are this far apart. */
const READINESS_GAP_MS = 20;

interface WorkerServicesOptions {
  readonly link: SupervisorLink;
  readonly self: NodeEntry;
  readonly node: ClusterNode;
  readonly gate: ClientGate;
  readonly ports: SharedPorts;
  readonly telemetry: Telemetry;
  readonly lifecycle: Lifecycle;
  readonly prepareStop: (limitMs: number) => Promise<void>;
}

function membershipIn(map: ShardMap | null, self: NodeEntry): Membership | null {
  if (map === null || isIdTaken(map, self) || !map.nodes.some(({ id }) => id === self.id)) return null;
  const isDraining = map.draining.includes(nodeOfWorker(self.id));
  return {
    workers: workersOf(map, self.id).map(({ id }) => workerNumberOf(id)),
    // Release 0.7.0 would take a worker for a node, and place two replicas of a group in one.
    obstacle: activeLevel(map) < LEVEL_6 ? 'upgrade' : isDraining ? 'drain' : null,
  };
}

/** Runs until `lifecycle` stops. */
export function serveSupervisor(options: WorkerServicesOptions): void {
  const { link, self, node, gate, ports, telemetry, lifecycle, prepareStop } = options;
  let reported: WorkerState | null = null;
  let isClosed = false;
  const report = (state: WorkerState): void => {
    if (isClosed || isDeepStrictEqual(state, reported)) return;
    reported = state;
    void link.channel.call('report', state);
  };
  const update = (): void =>
    report({
      isServing: isServing(node.admin.readiness().checks),
      isListening: ports.isListening,
      membership: membershipIn(node.maps.map, self),
    });

  link.serve({
    onDirective() {
      if (link.directive.isStopping) node.announceStop();
      ports.set(link.directive.accepts).then(update, (error: Error) => lifecycle.fail(error));
    },
    readiness(isHealthCheck) {
      if (isHealthCheck) gate.drain.noteHealthCheck();
      const { service, maps, admin } = node;
      const wasDrained = maps.map?.draining.includes(self.id) || maps.map?.gone.includes(self.id);
      const hasLeft = service.reason === 'drained' || (service.reason === 'removed' && wasDrained === true);
      return { checks: admin.readiness().checks, hasLeft };
    },
    metrics: () => telemetry.readOwn(),
    addUsage: (usage) => gate.clients.addUsage(usage),
    prepareStop: (limitMs) => prepareStop(limitMs).then(() => (isClosed ? null : true)),
  });
  node.watches.onCount = (client, count) => gate.clients.noteWatches(client, count);
  node.health.onPoll(update);
  node.health.onPoll(() => (node.health.isSupervisorStalled = link.isSupervisorStalled));
  lifecycle.onStop(() => {
    report({ isServing: false, isListening: false, membership: null });
    isClosed = true;
    link.serve(null);
    return ports.freeze();
  });
}

/** Returns the function that gives the checks of `/readyz` for the whole node. */
export function readinessOfNode(link: SupervisorLink, node: ClusterNode) {
  const gatherer = (isHealthCheck: boolean) =>
    sharedRead(systemClock, READINESS_GAP_MS, async () => (await link.channel.call('readiness', isHealthCheck)) ?? []);
  const [gather, gatherForBalancer] = [gatherer(false), gatherer(true)];
  return async (isHealthCheck: boolean): Promise<ReadinessView['checks']> => {
    if (!isHealthCheck) return checksOfNode(await gather());
    // This also tells the other workers of the load balancer, which each must wait for when the node stops.
    const gathering = gatherForBalancer();
    const { checks } = node.admin.readiness();
    return isServing(checks) ? checks : (checksOfServingWorker(await gathering) ?? checks);
  };
}
