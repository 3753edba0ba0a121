import { expect } from 'vitest';
import type { Resp } from '../../../src/kv/chaos/support/resp-client.ts';
import { findCommand } from '../../../src/kv/redis/commands/table.ts';
import { Workspace } from '../../../src/kv/redis/keyspace/workspace.ts';
import { type Reply, replyOf } from '../../../src/kv/redis/protocol/reply.ts';
import { isScriptUse, runStepwise, type ScriptCall, type ScriptRunner } from '../../../src/kv/redis/steps/step.ts';
import { SimCluster } from '../../support/sim-cluster.ts';
import { SimRedis } from '../../support/sim-redis.ts';
import { sleep } from '../snapshot/helpers.ts';

export const error = (pattern: RegExp): Resp => ({ '-': expect.stringMatching(pattern) });
export const times = <T>(count: number, make: (i: number) => T): T[] =>
  Array.from({ length: count }, (_, i) => make(i));
export const keys = (count: number, prefix = 'k'): string[] => times(count, (i) => prefix + i);
export const mset = (names: readonly string[], value = 'v'): string[] => [
  'mset',
  ...names.flatMap((name) => [name, value]),
];

/** A script is a list of commands between semicolons, in which `$` stands for the previous reply. */
function runScript({ use, call }: ScriptCall): Reply {
  if (use.keyCount === null) return use.script.sha;
  try {
    return use.script.source.split(';').reduce<Reply>((previous, line) => {
      const args = line.replace('$', String(previous)).split(' ');
      return call(findCommand(args), args);
    }, null);
  } catch (failure) {
    return replyOf(failure);
  }
}

/** Replaces Lua, whose threads do not run in simulated time. */
const scriptsOn = (cluster: SimCluster): ScriptRunner => ({
  async run(snapshot, steps) {
    await sleep(cluster, 5);
    const running = runStepwise(new Workspace(snapshot), steps, () => true);
    let next = running.next();
    while (!next.done) next = running.next(runScript(next.value));
    if (next.value.missing.length === 0)
      for (const { script } of steps.flatMap(({ scripts }) => scripts.filter(isScriptUse))) script.wasFast = true;
    return next.value;
  },
});

export async function start(options: Partial<Parameters<typeof SimCluster.healthy>[0]> = {}) {
  const cluster = await SimCluster.healthy({ nodes: 3, shards: 2, ...options });
  const redis = new SimRedis(cluster, scriptsOn(cluster));
  const clients = [...cluster.machines.keys()].map((id) => redis.connect(id));
  return { cluster, redis, clients, client: clients[0]! };
}
