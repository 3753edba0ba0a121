/**
 * Delivers a request after its client has given up and gone on through another node. The history's checker cannot
 * object to that, because it lets a request with an unknown outcome take effect at any later time.
 */

import { Method } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import type { SeededRandom } from '../../../../src/seeded-random.ts';
import { requestedMethod } from '../../../support/transport/rpc-frames.ts';
import { GUARDED_RELEASES, LATE_WRITES, type LateCase, stateOf } from '../../../workloads/late-requests.ts';
import { type PlainRequest, withTimeout } from '../../../workloads/plain-client.ts';
import { complete, keysOf } from '../helpers/client-requests.ts';
import { healthyShards } from '../helpers/healthy-shards.ts';
import { plainClientOf, sendTo, sleep } from '../helpers/plain-requests.ts';
import type { Scenario, ScenarioContext } from '../scenario.ts';

const COMMIT_MS = 300;

/** Resolves when the client has given up on the request, to a function that resolves when the request has arrived. */
type Delay = (request: PlainRequest, node: string) => Promise<() => Promise<unknown>>;

async function play(context: ScenarioContext, random: SeededRandom, cases: Record<string, LateCase>, delay: Delay) {
  for (const [name, prepare] of Object.entries(cases)) {
    const shards = healthyShards(context, 2);
    if (shards.length === 0) return;
    const shard = random.pick(shards);
    const [key] = keysOf(shard, `late/${random.int(0, 1e9)}`, 1);
    if (key === undefined) continue;
    const client = plainClientOf(context, shard.leader.node);
    const run = async (): Promise<void> => {
      const request = await prepare(client, key);
      const arrival = await delay(request, random.pick(shard.followers).node);
      await request.moveOn();
      const expected = await stateOf(client, request);
      await arrival();
      const found = await stateOf(client, request);
      if (found !== expected) context.fail(`a late ${name} changed ${key} from ${expected} to ${found}`);
    };
    await complete(context, `the requests around a delayed ${name}`, run());
  }
}

/** Delays writes between the client's node and the leader. */
export const lateWrites: Scenario = {
  randomLabel: 'late writes',
  probability: 0.2,
  play: (context, random) =>
    play(context, random, LATE_WRITES, async (request, node) => {
      const timeoutMs = random.int(50, 1_200);
      const delayMs = timeoutMs + random.pick([50, 200, 1_000]);
      let isWaiting = true;
      context.network.delayRpc((frame) => isWaiting && requestedMethod(frame) === Method.Write, delayMs);
      const [timeout, arrival] = [sleep(context, timeoutMs), sleep(context, delayMs + COMMIT_MS)];
      await Promise.all([sendTo(context, node)(withTimeout(request, timeoutMs)), timeout]);
      isWaiting = false;
      return () => arrival;
    }),
};

/** Delays releases between the client and its node, where no deadline applies. */
export const lateReleases: Scenario = {
  randomLabel: 'late releases',
  probability: 0.2,
  play: (context, random) =>
    play(context, random, GUARDED_RELEASES, async (request, node) => () => sendTo(context, node)(request)),
};
