/** Writes keys while every client watches them, and checks that each watcher's events equal the committed writes. */
import { hasCode } from '../../client/errors.ts';
import type { QuorateClient, WatchEvent } from '../../client/index.ts';
import {
  type Call,
  type CheckEnvironment,
  type Checker,
  call,
  checkErrorCode,
  type Environment,
  evidenceOf,
  keysOf,
  logEvent,
  type Origin,
  required,
  retryOptions,
  traced,
} from './calls.ts';
import type { Workload, WorkloadRun } from './workload.ts';

const LAST_VALUE = 'last';
const CATCH_UP_MS = 30_000;

/** A delete has the value null and the version 0. */
interface Change {
  readonly key: string;
  readonly value: string | null;
  readonly revision: string;
  readonly version: number;
}

/** The start of a watch, unless it has one of the optional fields. */
interface Notification {
  readonly kind: 'event';
  readonly watcher: number;
  readonly change?: Change;
  readonly error?: string;
  /** The watch has ended with `cursor_expired` after a full disk, for which a shard shortens its history by design. */
  readonly hasExpired?: true;
}

/** The result has a revision for each key, or null where a delete found no key. */
interface Write {
  readonly kind: 'write';
  readonly keys: readonly string[];
  readonly value: string | null;
}

type Revisions = (string | null)[];

const describe = ({ key, value, revision }: Omit<Change, 'version'>): string =>
  `${key} = ${value} at revision ${revision}`;

function watch(env: Environment): WorkloadRun {
  const keys = keysOf(env, 12);
  /** For each running watcher, how many events of the final write it has received. */
  const finalEvents = new Map<number, number>();
  /** The clients whose watch has expired, and has not been replaced yet. */
  const unwatched: QuorateClient[] = [];
  let [watchers, count] = [0, 0];

  async function startWatcher(client: QuorateClient, origin: Origin): Promise<void> {
    const stream = client.watch({ prefix: env.prefix, progress: false });
    // The first event is `synced`.
    await stream.next();
    const watcher = ++watchers;
    finalEvents.set(watcher, 0);
    const log = (name: string, fields?: Omit<Notification, 'kind' | 'watcher'>) =>
      logEvent<Notification>(
        env,
        name,
        { client: `watcher ${watcher}`, ...origin },
        { kind: 'event', watcher, ...fields },
      );
    async function collect(events: AsyncIterable<WatchEvent>): Promise<void> {
      for await (const event of events) {
        // A long outage interrupts the watch. It must deliver every change all the same.
        if (event.type === 'stale' || event.type === 'synced') continue;
        if (event.type !== 'put' && event.type !== 'delete') throw new Error(`unexpected ${event.type} event`);
        const state = event.type === 'put' ? { value: String(event.value), version: event.version } : null;
        const change = { key: event.key.toString(), revision: event.revision, value: null, version: 0, ...state };
        log(`watch event: ${describe(change)}`, { change });
        if (change.value === LAST_VALUE) finalEvents.set(watcher, finalEvents.get(watcher)! + 1);
      }
    }
    log('watch started');
    collect(stream).catch((error: Error) => {
      finalEvents.delete(watcher);
      const hasExpired = hasCode(error, 'cursor_expired') && env.wasShortOfSpace?.();
      if (!hasExpired) return log('watch failed', { error: error.message });
      log('watch expired after a full disk', { hasExpired });
      unwatched.push(client);
    });
  }

  function watchWith(client: QuorateClient): Promise<void> {
    const origin: Origin = {};
    return traced(env, origin, () => startWatcher(client, origin));
  }

  /** Without a replacement, the rest of a long run would check nothing. If a fault prevents it, a later step tries again. */
  async function replaceExpiredWatcher(): Promise<void> {
    const client = unwatched.pop();
    if (client !== undefined) await watchWith(client).catch(() => unwatched.push(client));
  }

  function write(client: QuorateClient, written: readonly string[], value: string | null, options = {}) {
    const name = value === null ? `delete ${written.join(', ')}` : `set ${written.join(', ')} to ${value}`;
    const run = async () => {
      const txn = client.txn();
      const apply = (target: typeof txn | QuorateClient, key: string) =>
        value === null ? target.delete(key) : target.put(key, value);
      for (const key of written) void apply(txn, key);
      const results = written.length === 1 ? [await apply(client, written[0]!)] : (await txn.commit(options)).results;
      return (results as ({ revision: string } | null)[]).map((result) => result?.revision ?? null);
    };
    return call<Revisions, Write>(env, name, run, { kind: 'write', keys: written, value });
  }

  return {
    async prepare(clients) {
      for (const client of clients) await watchWith(client);
    },
    async step(client, random) {
      if (unwatched.length > 0) await replaceExpiredWatcher();
      const written = random.shuffle(keys).slice(0, random.pick([1, 1, 3]));
      const value = random.chance(0.2) ? null : `v${++count}`;
      await write(client, written, value, retryOptions(random));
    },
    async finish(client) {
      required(await write(client, keys, LAST_VALUE));
      const deadlineMs = env.now() + CATCH_UP_MS;
      const isBehind = (): boolean => finalEvents.values().some((received) => received < keys.length);
      while (isBehind() && env.now() < deadlineMs) await env.sleep(50);
    },
  };
}

/** A change, with the write or the event that shows it. */
interface Logged extends Omit<Change, 'version'> {
  readonly call: Call;
}

interface Watcher {
  readonly number: number;
  readonly events: Logged[];
  readonly latest: Map<string, Logged & Change>;
  /** For a watcher that replaces an expired one, the time of its start. Earlier writes may have no event. */
  readonly lateStartMs: number | null;
  hasExpired: boolean;
  /** Only the first difference is reported, because the later ones may follow from it. */
  hasFailed: boolean;
}

/** A watcher must receive every write that began after its start, and came before its last event if it has expired. */
function mustHaveSeen({ lateStartMs, hasExpired, latest }: Watcher, { key, revision, call }: Logged): boolean {
  if (lateStartMs !== null && call.callMs <= lateStartMs) return false;
  return !hasExpired || Number(revision) < Number(latest.get(key)?.revision ?? 0);
}

export function watchChecker(env: CheckEnvironment): Checker {
  const watchers = new Map<number, Watcher>();
  const acknowledged: Logged[] = [];
  /** By key and value, the number of writes without a response. Each may explain one event. */
  const unknown = new Map<string, number>();
  const rejected = new Map<string, Call>();
  const idOf = (key: string, value: string | null): string => `${key} = ${value}`;

  function addWatcher(number: number, startMs: number): Watcher {
    const lateStartMs = watchers.values().some(({ hasExpired }) => hasExpired) ? startMs : null;
    const watcher = { number, events: [], latest: new Map(), lateStartMs, hasExpired: false, hasFailed: false };
    watchers.set(number, watcher);
    return watcher;
  }

  function fail(watcher: Watcher, difference: string, evidence: readonly (Call | undefined)[]): void {
    watcher.hasFailed = true;
    env.fail(`watcher ${watcher.number}: ${difference}`, evidenceOf(evidence));
  }

  function observeWrite(call: Call<Revisions>, { keys, value }: Write): void {
    for (const [i, key] of keys.entries()) {
      const [id, revision] = [idOf(key, value), call.result?.[i]];
      if (revision) acknowledged.push({ key, value, revision, call });
      if (call.outcome === 'unknown') unknown.set(id, (unknown.get(id) ?? 0) + 1);
      if (call.outcome === 'rejected' && value !== null) rejected.set(id, call);
    }
  }

  function observeChange(watcher: Watcher, event: Logged & Change): void {
    const previous = watcher.latest.get(event.key);
    watcher.latest.set(event.key, event);
    watcher.events.push(event);
    const [from, to] = [Number(previous?.revision ?? 0), Number(event.revision)];
    // A late watcher does not know the version that a key had at its start.
    const expectedVersion =
      previous === undefined && watcher.lateStartMs !== null ? null : (previous?.version ?? 0) + 1;
    if (to <= from) {
      fail(watcher, `${describe(event)} arrived after revision ${from}`, [previous?.call, event.call]);
    } else if (event.value !== null && expectedVersion !== null && event.version !== expectedVersion) {
      const missed = acknowledged.find(({ key, revision }) => key === event.key && +revision > from && +revision < to);
      fail(watcher, `an event before ${describe(event)} is missing`, [previous?.call, missed?.call, event.call]);
    }
  }

  /** Versions do not show every gap: a delete has no version, and nothing follows the last event. */
  function compareWithWrites(watcher: Watcher): void {
    const missing = new Map(acknowledged.map((write) => [describe(write), write]));
    const unused = new Map(unknown);
    for (const event of watcher.events) {
      if (missing.delete(describe(event))) continue;
      const id = idOf(event.key, event.value);
      const writes = unused.get(id) ?? 0;
      unused.set(id, writes - 1);
      if (writes > 0) continue;
      fail(watcher, `${describe(event)} was never committed`, [rejected.get(id), event.call]);
      return;
    }
    const missed = missing.values().find((write) => mustHaveSeen(watcher, write));
    if (missed === undefined) return;
    const ofKey = watcher.events.filter(({ key }) => key === missed.key);
    const before = ofKey.findLast(({ revision }) => Number(revision) < Number(missed.revision));
    const after = ofKey.find(({ revision }) => Number(revision) > Number(missed.revision));
    fail(watcher, `no event for ${describe(missed)}`, [before?.call, missed.call, after?.call]);
  }

  return {
    observe(call: Call<Revisions, Write | Notification>) {
      checkErrorCode(env, call);
      const { input } = call;
      if (input?.kind === 'write') observeWrite(call, input);
      if (input?.kind !== 'event') return;
      const { watcher: number, change, error, hasExpired } = input;
      const watcher = watchers.get(number) ?? addWatcher(number, call.callMs);
      if (hasExpired) watcher.hasExpired = true;
      if (error !== undefined) fail(watcher, `the watch failed: ${error}`, [call]);
      if (change !== undefined && !watcher.hasFailed) observeChange(watcher, { ...change, call });
    },
    finish() {
      for (const watcher of watchers.values()) if (!watcher.hasFailed) compareWithWrites(watcher);
    },
  };
}

export const WATCH: Workload = {
  name: 'watch',
  description: 'watched writes; the events must equal the committed writes, also after a watch resumes',
  needsFinish: true,
  start: watch,
  checker: watchChecker,
};
