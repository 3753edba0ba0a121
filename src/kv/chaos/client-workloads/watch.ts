/** Writes keys while every client watches them, and checks that each watcher's events equal the committed writes. */
import type { QuorateClient, WatchEvent } from '../../client/index.js';
import { type ClientWorkload, call, type Environment, keysOf, retryOptions } from './workload.js';

const LAST_VALUE = 'last';
const CATCH_UP_MS = 30_000;

/** A delete has the value null and the version 0. */
export interface Change {
  readonly key: string;
  readonly value: string | null;
  readonly revision: string;
  readonly version: number;
}

const describe = ({ key, value, revision }: Change): string => `${key} = ${value} at revision ${revision}`;

/**
 * Returns the first difference between one watcher's events and the writes, or null.
 * @param unknown the writes without a response, each of which may explain one event
 */
export function checkEvents(
  events: readonly Change[],
  acknowledged: readonly Change[],
  unknown: readonly Pick<Change, 'key' | 'value'>[],
): string | null {
  const missing = new Set(acknowledged.map(describe));
  const unused = [...unknown];
  const latest = new Map<string, Change>();
  for (const event of events) {
    const { revision = 0, version = 0 } = latest.get(event.key) ?? {};
    latest.set(event.key, event);
    if (Number(event.revision) <= Number(revision)) return `${describe(event)} arrived after revision ${revision}`;
    if (event.value !== null && event.version !== version + 1) return `an event before ${describe(event)} is missing`;
    if (missing.delete(describe(event))) continue;
    const match = unused.findIndex(({ key, value }) => key === event.key && value === event.value);
    if (match < 0) return `${describe(event)} was never committed`;
    unused.splice(match, 1);
  }
  return missing.size === 0 ? null : `no event for ${[...missing][0]}`;
}

export function watch(env: Environment): ClientWorkload {
  const keys = keysOf(env, 12);
  const watchers: Change[][] = [];
  const acknowledged: Change[] = [];
  const unknown: Pick<Change, 'key' | 'value'>[] = [];
  let count = 0;

  async function collect(stream: AsyncIterable<WatchEvent>, events: Change[]): Promise<void> {
    for await (const event of stream) {
      if (event.type !== 'put' && event.type !== 'delete') throw new Error(`unexpected ${event.type} event`);
      const state = event.type === 'put' ? { value: String(event.value), version: event.version } : null;
      events.push({ key: event.key.toString(), revision: event.revision, value: null, version: 0, ...state });
    }
  }

  async function write(client: QuorateClient, written: readonly string[], value: string | null, options = {}) {
    const txn = client.txn();
    const apply = (target: typeof txn | QuorateClient, key: string) =>
      value === null ? target.delete(key) : target.put(key, value);
    for (const key of written) apply(txn, key);
    const results = written.length === 1 ? [await apply(client, written[0]!)] : (await txn.commit(options)).results;
    for (const [i, result] of (results as ({ revision: string } | null)[]).entries()) {
      if (result !== null) acknowledged.push({ version: 0, ...result, key: written[i]!, value });
    }
  }

  return {
    needsFinish: true,
    async prepare(clients) {
      for (const client of clients) {
        const stream = client.watch({ prefix: env.prefix });
        // The first event is `synced`.
        await stream.next();
        watchers.push([]);
        collect(stream, watchers.at(-1)!).catch((error: Error) => env.fail(`a watch failed: ${error.message}`));
      }
    },
    async step(client, random) {
      const written = random.shuffle(keys).slice(0, random.pick([1, 1, 3]));
      const value = random.chance(0.2) ? null : `v${++count}`;
      const run = () => write(client, written, value, retryOptions(random));
      const { outcome } = await call(env, `set ${written.join(', ')} to ${value}`, run);
      if (outcome === 'unknown') unknown.push(...written.map((key) => ({ key, value })));
    },
    async finish(client) {
      await write(client, keys, LAST_VALUE);
      const deadlineMs = env.now() + CATCH_UP_MS;
      for (const [i, events] of watchers.entries()) {
        const caughtUp = () => events.filter(({ value }) => value === LAST_VALUE).length >= keys.length;
        while (!caughtUp() && env.now() < deadlineMs) await env.sleep(50);
        const difference = checkEvents(events, acknowledged, unknown);
        if (difference !== null) env.fail(`watcher ${i + 1}: ${difference}`);
      }
    },
  };
}
