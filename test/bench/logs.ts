/** `npm run bench -- logs`: measures appends, followers, backlogs and consumers, beside another build. */
import { resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import type { Log, QuorateClient } from '../../src/kv/client/index.ts';
import { readFlags, whole } from '../command-line.ts';
import { CHECKOUT } from './support/client-load.ts';
import { buildIn, waitFor, withCluster } from './support/cluster.ts';
import { alternate, medianBy, rangeOf, ratioOf } from './support/compare.ts';
import { figure, MACHINE, print, stopwatch, times } from './support/output.ts';
import { counting, cpuTimeMs, pidOf, whenIdle } from './support/process-usage.ts';
import { CLIENTS, randomValue } from './support/workload.ts';

const flags = readFlags(
  {
    script: 'bench logs',
    about: 'Measure logs through the Node.js client, on one shard.',
    examples: { '--baseline ../previous': 'beside another build and its client, in about three minutes' },
  },
  {
    baseline: { type: 'string', describe: 'also measure this built checkout' },
    entries: { ...whole('the length of a backlog'), default: '50000' },
    readers: { ...whole('the followers of idle logs'), default: '1000' },
    seconds: { ...whole('duration of each side of a round'), default: '2' },
    rounds: { ...whole('alternating rounds'), default: '3' },
  },
);
const durationMs = flags.seconds * 1000;

interface Side {
  readonly writer: QuorateClient;
  readonly reader: QuorateClient;
  readonly pids: readonly number[];
}

let created = 0;
const newLog = (): string => `{log${created++}}`;

async function fill({ writer }: Side, name: string): Promise<void> {
  for (let at = 0; at < flags.entries; at += 500) {
    const txn = writer.txn();
    for (let i = at; i < Math.min(at + 500, flags.entries); i++) txn.append(name, randomValue());
    await txn.commit();
  }
}

/** Returns the number of appends. Each entry begins with the time at which it was sent. */
async function append(log: Log, callers: number, pauseMs: number): Promise<number> {
  const endMs = performance.now() + durationMs;
  let count = 0;
  const call = async (): Promise<void> => {
    for (; performance.now() < endMs; count++) {
      await log.append(`${performance.now()} ${randomValue()}`);
      if (pauseMs > 0) await sleep(pauseMs);
    }
  };
  await Promise.all(Array.from({ length: callers }, call));
  return count;
}

/** Appends while a reader follows. Returns the rate, and the median time from the call until the reader has the entry. */
async function follow({ writer, reader }: Side, callers: number, pauseMs: number, name = newLog()) {
  const { position: after } = await writer.log(name).append('');
  const entries = reader.log(name).read({ after, follow: true });
  const lags: number[] = [];
  const following = (async () => {
    for await (const { value } of entries) lags.push(performance.now() - Number.parseFloat(value.toString()));
  })();
  await sleep(200);
  const count = await append(writer.log(name), callers, pauseMs);
  await Promise.race([following, waitFor('the reader', async () => lags.length === count)]);
  await entries.return();
  return { perSecond: count / flags.seconds, lagMs: medianBy(lags, (ms) => ms) };
}

async function perSecond(read: () => Promise<unknown>): Promise<number> {
  const elapsedMs = stopwatch();
  await read();
  return (1000 * flags.entries) / elapsedMs();
}

/** Returns the share of one core that all nodes use while `count` readers wait, in percent. */
async function idleCpu({ reader, pids }: Side, count: number): Promise<number> {
  const readers = Array.from({ length: count }, () => reader.log(newLog()).read({ follow: true }));
  const waiting = Promise.all(readers.map((each) => each.next()));
  await sleep(2_000);
  await whenIdle(pids, 5_000);
  const cpuMs = counting(pids, cpuTimeMs);
  await sleep(3 * durationMs);
  const percent = (100 * cpuMs()) / (3 * durationMs);
  await Promise.all([waiting, ...readers.map((each) => each.return())]);
  return percent;
}

async function report(
  title: string,
  sides: readonly Side[],
  measure: (side: Side) => Promise<number>,
  rounds = flags.rounds,
) {
  const [own, other] = await alternate(sides, rounds, measure);
  const cells = [own!, ...(other ? [other] : [])].map((results) =>
    figure(medianBy(results, (each) => each)).padStart(8),
  );
  const ratio = other && ratioOf(own!.map((result, round) => [result, other[round]!]));
  print(title, ...cells, ...(ratio ? [times(ratio.median), `(${rangeOf(ratio)})`] : []));
}

async function run(sides: readonly Side[]): Promise<void> {
  const [backlog, trimmed] = [newLog(), newLog()];
  // This also warms the processes up.
  for (const side of sides) {
    await Promise.all([fill(side, backlog), fill(side, trimmed), follow(side, CLIENTS, 0), follow(side, 1, 0)]);
    await whenIdle(side.pids, 5_000);
  }
  const rateOf = (callers: number) => async (side: Side) =>
    (await append(side.writer.log(newLog()), callers, 0)) / flags.seconds;
  await report('appends/s, 1 caller', sides, rateOf(1));
  await report(`appends/s, ${CLIENTS} callers`, sides, rateOf(CLIENTS));
  await report('the same with a follower', sides, async (side) => (await follow(side, CLIENTS, 0)).perSecond);
  await report('ms to a follower, quiet log', sides, async (side) => (await follow(side, 1, 20)).lagMs);
  await report('ms to a follower, busy log', sides, async (side) => (await follow(side, CLIENTS, 0)).lagMs);
  const readAll = async ({ reader }: Side): Promise<void> => {
    for await (const _ of reader.log(backlog).read());
  };
  await report('entries/s, backlog', sides, (side) => perSecond(() => readAll(side)));
  await report(
    'entries/s, trim',
    sides,
    (side) => perSecond(() => side.writer.log(trimmed).trim(flags.entries + 1)),
    1,
  );
  await report('ms to a follower, after that', sides, async (side) => (await follow(side, 1, 20, trimmed)).lagMs);
  const consume = ({ reader }: Side) =>
    reader.log(backlog).consume(newLog(), (_, tx) => tx.incr('sum'), { follow: false });
  await report('entries/s, consumer', sides.slice(0, 1), (side) => perSecond(() => consume(side)));
  await report('% CPU, no reader', sides, (side) => idleCpu(side, 0), 1);
  await report(`% CPU, ${flags.readers} idle readers`, sides, (side) => idleCpu(side, flags.readers), 1);
}

async function launch([checkout, ...others]: readonly string[], sides: readonly Side[] = []): Promise<void> {
  if (checkout === undefined) return run(sides);
  const built = await import(pathToFileURL(resolve(checkout, 'dist/kv/client/index.js')).href);
  await withCluster({ shards: 1, ...buildIn(checkout) }, async ({ endpoints, nodes }) => {
    const [writer, reader] = [new built.QuorateClient({ endpoints }), new built.QuorateClient({ endpoints })];
    try {
      await launch(others, [...sides, { writer, reader, pids: nodes.map(pidOf) }]);
    } finally {
      writer.close();
      reader.close();
    }
  });
}

console.log(`${MACHINE}; this build${flags.baseline ? ', the baseline, and their ratio' : ''}`);
await launch([CHECKOUT, ...(flags.baseline ? [flags.baseline] : [])]);
