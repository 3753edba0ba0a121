/** Runs the examples of docs/applications/modelling.md, and checks the results and costs in their comments. */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import type { QuorateClient, Transaction } from '../../../src/kv/client/index.ts';
import { onApply } from '../txn/helpers.ts';
import { simulate, TappedClient } from './tapped-client.ts';

const read = (page: string): string => readFileSync(new URL(`../../../docs/${page}.md`, import.meta.url), 'utf8');
const GUIDE = read('applications/modelling');
const CODE = GUIDE.match(/(?<=^```js\n).*?(?=^```)/gms)!.join('\n');
/** The log entries that a call waits for. Those that finish a transaction follow its response. */
const AWAITED = /^(put|incr|delete|append|txn|txn_(lock|commit|begin|prepare|decide))$/;
const plural = (count: number, noun: string): string => `${count} ${noun}${count === 1 ? '' : 's'}`;

const run = (code: string) =>
  simulate(async ({ cluster, client, tap, sleep }) => {
    let applied = 0;
    onApply(({ kind }) => {
      if (AWAITED.test(kind)) applied++;
    });
    const check = async (call: () => Promise<unknown>, comment: string) => {
      // Every replica applies each entry. The pauses let the followers catch up.
      await sleep(500);
      applied = tap.sent.length = 0;
      const result = await call();
      await sleep(500);
      const cost = `${plural(tap.sent.length, 'request')}, ${plural(applied / cluster.nodes.length, 'commit')}`;
      for (const claim of comment.split('; ')) {
        if (claim.startsWith('=>')) expect.soft(result, `${call}`).toEqual(new Function(`return ${claim.slice(2)}`)());
        else expect.soft(cost, `${call}`).toBe(claim);
      }
    };
    const checked = code.replaceAll(/^await (.*); \/\/ (.*)/gm, 'await check(() => $1, "$2");');
    expect(checked).not.toMatch(/\/\/ (=>|\d)/);
    await new Function('client', 'check', `return (async () => { ${checked} })()`)(client, check);
  });

test('has the results and costs that it states', () => run(CODE));

test('lets eight logins through with client.count', () =>
  run(
    CODE.replace('tx.count({ prefix: `logins', 'client.count({ prefix: `logins').replace(
      "'bob'))); // => 3",
      "'bob'))); // => 8",
    ),
  ));

type Path = string[];
interface Recipes {
  store(user: string, name: string, text: string | null): Promise<boolean>;
  logIn(user: string): Promise<boolean>;
  makeFolder(path: Path): Promise<void>;
  makeFile(path: Path, text: string): Promise<void>;
  remove(path: Path): Promise<void>;
  move(from: Path, to: Path): Promise<void>;
  record(account: string, version: number, events: object[]): Promise<boolean>;
  load(account: string): Promise<{ version: number; balance: number }>;
  consume(options?: object): Promise<void>;
  enqueue(job: object): Promise<unknown>;
  work(run: (job: { id: number }, txn: Transaction) => Promise<void>, ttl?: string): Promise<void>;
  addSample(sensor: string, time: Date, value: number): Promise<unknown>;
  samples(sensor: string, from: Date, to: Date): Promise<number[]>;
  dropBefore(sensor: string, time: Date): Promise<number>;
  valuesOf<T>(range: object): Promise<T[]>;
}

const NAMES =
  'store, logIn, makeFolder, makeFile, remove, move, record, load, consume, enqueue, work, addSample, samples, dropBefore, valuesOf';
/** The guide's functions, without its example calls. */
const recipesFor = (client: QuorateClient): Recipes =>
  new Function('client', `${CODE.replaceAll(/^(await|const \{ cursor).*/gm, '')}; return { ${NAMES} };`)(client);

/** Runs `play` with the recipes of four clients, which share no queue. */
const race = (play: (apps: Recipes[], client: QuorateClient, sleep: (ms: number) => Promise<void>) => Promise<void>) =>
  simulate(
    ({ cluster, client, sleep }) =>
      play(
        upTo(4).map(() => recipesFor(new TappedClient(cluster).client)),
        client,
        sleep,
      ),
    { shards: 3 },
  );
const upTo = (length: number): number[] => Array.from({ length }, (_, index) => index);
const applied = async (calls: Promise<unknown>[]): Promise<number> =>
  (await Promise.allSettled(calls)).filter((call) => call.status === 'fulfilled' && call.value !== false).length;

test('admits exactly as much as a quota allows', () =>
  race(async (apps) => {
    expect(await applied(apps.flatMap((app, i) => upTo(16).map((j) => app.store('ada', `${i}/${j}`, '1234567'))))).toBe(
      14,
    );
    expect(await apps[0]!.valuesOf({ prefix: 'usage/' })).toEqual([98]);
    expect(await applied(apps.flatMap((app) => upTo(4).map(() => app.logIn('ada'))))).toBe(3);
  }));

test('orphans no file and creates no cycle in a tree', () =>
  race(async (apps, client) => {
    const [a, b] = apps as [Recipes, Recipes];
    for (const round of upTo(20)) {
      const [folder, left, right] = [[`f${round}`], [`l${round}`], [`r${round}`]];
      await Promise.all([folder, left, right].map(a.makeFolder));
      expect(await applied([a.remove(folder), b.makeFile([...folder, 'file'], '')])).toBe(1);
      expect(await applied([a.move(left, [...right, 'in']), b.move(right, [...left, 'in'])])).toBe(1);
    }
    const reachable = async (id: string): Promise<number> => {
      const nodes = await a.valuesOf<{ id?: string }>({ prefix: `tree/{drive}/${id}/` });
      const below = await Promise.all(nodes.map((node) => (node.id === undefined ? 0 : reachable(node.id))));
      return below.reduce((sum, count) => sum + count, nodes.length);
    };
    expect(await reachable('root')).toBe(await client.count({ prefix: 'tree/' }));
  }));

test('records each version once, and consumes each event once although consumers overlap and restart', () =>
  race(async (apps) => {
    const deposit = async (app: Recipes, account: string): Promise<void> => {
      while (!(await app.record(account, (await app.load(account)).version, [{ amount: 1 }, { amount: 2 }])));
    };
    const write = async (app: Recipes): Promise<void> => {
      for (const round of upTo(6)) {
        const crash = new AbortController();
        const consuming = app.consume({ signal: crash.signal }).catch((reason: unknown) => reason);
        await deposit(app, round % 2 === 0 ? 'ada' : 'bob');
        crash.abort('crash');
        expect(await consuming).toBe('crash');
      }
    };
    await Promise.all(apps.map(write));
    await Promise.all(apps.map((app) => app.consume({ follow: false })));
    expect(await apps[0]!.load('ada')).toEqual({ version: 24, balance: 36 });
    expect(await apps[0]!.valuesOf({ prefix: 'totals/' })).toEqual([36, 36]);
  }));

test('runs each of 150 jobs once among competing workers', () =>
  race(async (apps, client, sleep) => {
    await Promise.all(upTo(150).map((id) => apps[0]!.enqueue({ id })));
    const runs = apps.map(() => 0);
    const worker = (app: Recipes, i: number) =>
      app.work(async ({ id }, txn) => {
        runs[i]!++;
        await sleep(50);
        txn.incr(`done/${id}`);
      });
    await Promise.all([...apps.map(worker), ...apps.map(worker)]);
    expect([runs.reduce((sum, count) => sum + count), Math.min(...runs) > 20]).toEqual([150, true]);
    expect(await apps[0]!.valuesOf({ prefix: 'done/' })).toEqual(upTo(150).map(() => 1));
    expect(await client.count({ prefix: 'queue/' })).toBe(1);
  }));

test('gives the job of a stalled worker to another, and rejects the late acknowledgement', () =>
  race(async ([a, b], client, sleep) => {
    await a!.enqueue({ id: 1 });
    const runFor = (name: string, ms: number) => (_: unknown, txn: Transaction) =>
      sleep(ms).then(() => void txn.put(`done/${name}`, '1'));
    const stalled = a!.work(runFor('stalled', 4_000), '1s');
    await sleep(500);
    await b!.work(runFor('early', 0));
    await sleep(2_500);
    // This worker still has its claim when the first one acknowledges.
    await Promise.all([stalled, b!.work(runFor('second', 2_000))]);
    expect((await Array.fromAsync(client.list({ prefix: 'done/' }))).map(({ key }) => `${key}`)).toEqual([
      'done/second',
    ]);
  }));

test('drops only the old samples of one sensor while others arrive', () =>
  race(async (apps) => {
    const [a, b] = apps as [Recipes, Recipes];
    const add = (sensor: string, from: number) =>
      upTo(20).map((i) => a.addSample(sensor, new Date(from + i), from + i));
    await Promise.all([...add('roof', 0), ...add('roof2', 0)]);
    await Promise.all([b.dropBefore('roof', new Date(15)), ...add('roof', 20)]);
    expect(await a.samples('roof', new Date(0), new Date(99))).toEqual(upTo(40).slice(15));
    expect(await a.samples('roof2', new Date(0), new Date(99))).toEqual(upTo(20));
  }));
