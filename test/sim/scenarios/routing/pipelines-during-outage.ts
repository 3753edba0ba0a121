/**
 * Sends Redis pipelines during an outage that lasts longer than a command may take, which random faults rarely do.
 * Either the clients' node is cut off, or one shard has no leader, so that only a part of a pipeline fails.
 */
import { dropMessages } from '../../../support/transport/raft-frames.ts';
import { newestMap } from '../../cluster/newest-map.ts';
import { RECOVERY_TIMEOUT_MS } from '../../cluster/run-context.ts';
import { RedisClients } from '../../workload/redis-clients.ts';
import { complete } from '../helpers/client-requests.ts';
import type { Scenario } from '../scenario.ts';

const CLIENTS = 12;
/** Long enough for the node to give up on a leader. A write that it forwards before that has an unknown outcome. */
const DETECTION_MS = 4_000;
/** Ends just after the first commands have failed, so that the rest of their pipelines can succeed. */
const SHORT_OUTAGE_MS = 8_100;

export const pipelinesDuringOutage: Scenario = {
  randomLabel: 'pipelines during an outage',
  probability: 0.15,
  async play(context, random) {
    const { cluster, network, scheduler, until, fail } = context;
    const nodes = cluster.nodes.filter((each) => cluster.mustServe(each));
    const node = random.pick(nodes);
    const clients = new RedisClients('outage', { ...context, random });
    const steps = Array.from({ length: CLIENTS }, (_, i) => clients.addClient(i, [node]));
    const round = (when: string) => complete(context, `pipelines ${when}`, Promise.all(steps.map((step) => step())));
    if (!(await round('before the outage'))) return;
    if (clients.writes === 0) return fail('redis: no write succeeded on a healthy cluster');

    const shard = random.pick(newestMap(nodes)!.shards).id;
    if (random.chance(0.5)) network.isolate(node.id, cluster.nodes);
    else network.filterRaft((frame) => dropMessages(frame, shard, () => true));
    const heal = (): void => {
      network.heal();
      network.filterRaft(null);
    };
    if (random.chance(0.7)) await until(() => false, DETECTION_MS);
    // Otherwise the outage lasts until all replies have arrived, which shows if the timeouts of commands add up.
    const healing = random.chance(0.3) ? scheduler.after(SHORT_OUTAGE_MS, heal) : null;
    const hasEnded = await round('during the outage');
    healing?.cancel();
    heal();
    if (!hasEnded || !(await round('after the outage'))) return;
    await until(() => cluster.healthy(), RECOVERY_TIMEOUT_MS);
    await complete(context, 'final pipelines', clients.finish());
  },
};
