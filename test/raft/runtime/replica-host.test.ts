/** Tests elections, replication and proposal outcomes on simulated replica hosts. */
import { describe, expect, it } from 'vitest';
import { chainOf } from './chain-machine.ts';
import { GROUP, SETTINGS, World } from './world.ts';

const commands = (count: number, prefix = 'c'): string[] =>
  Array.from({ length: count }, (_, i) => `${prefix}${i}=${i}`);

describe('three replicas', () => {
  it('elect the preferred leader and apply proposals in order', async () => {
    const world = await World.ready('apply');
    const [n1] = world.nodes;
    expect(n1!.replica.isLeader).toBe(true);
    const texts = commands(100);
    const pending = texts.map((text) => n1!.propose(text));
    await world.until(() => pending.every(({ outcome }) => outcome !== null));
    pending.forEach(({ outcome }, i) => {
      expect(outcome).toMatchObject({ kind: 'applied', chain: chainOf(texts.slice(0, i + 1)) });
    });
    await world.converged();
    for (const node of world.nodes) expect(node.chain.chain).toBe(chainOf(texts));
    await world.end();
  });

  it('batch proposals made while an append is in flight', async () => {
    const world = await World.ready('batch');
    const leader = world.nodes[0]!;
    await world.put(['first=1']);
    await world.scheduler.runFor(100);
    leader.proc!.log.setSyncLatency(10, 10);
    const before = leader.appendSizes.length;
    const first = leader.propose('a=1');
    await world.scheduler.runFor(2);
    const rest = commands(50).map((text) => leader.propose(text));
    await world.until(() => rest.every(({ outcome }) => outcome?.kind === 'applied'));
    expect(first.outcome?.kind).toBe('applied');
    const written = leader.appendSizes.slice(before);
    expect(written).toEqual([1, 50]);
    await world.end();
  });

  it('reject a proposal on a follower', async () => {
    const world = await World.ready('not leader');
    expect(world.nodes[1]!.propose('a=1').outcome).toEqual({ kind: 'rejected', reason: 'not_leader' });
    await world.end();
  });

  it('reject the proposals of a deposed leader as superseded', async () => {
    const world = await World.ready('superseded');
    const [n1, n2, n3] = world.nodes;
    await world.put(['a=1']);
    world.network.split(['n1'], ['n2', 'n3']);
    const lost: { outcome: unknown }[] = [];
    for (let i = 0; i < 5; i++) {
      lost.push(n1!.propose(`lost=${i}`));
      await world.scheduler.runFor(5);
    }
    await world.until(() => n2!.replica.isReadyLeader || n3!.replica.isReadyLeader);
    expect(lost.every(({ outcome }) => outcome === null)).toBe(true);
    world.network.heal();
    await world.converged();
    expect(lost.map(({ outcome }) => outcome)).toEqual(lost.map(() => ({ kind: 'rejected', reason: 'superseded' })));
    expect(n1!.chain.chain).toBe(chainOf(['a=1']));
    await world.end();
  });

  it('report an unknown outcome when the replica stops', async () => {
    const world = await World.ready('stop');
    const [n1] = world.nodes;
    world.network.split(['n1'], ['n2', 'n3']);
    const pending = n1!.propose('a=1');
    await world.scheduler.runFor(20);
    const late = n1!.propose('b=1');
    await world.run(n1!.stop());
    expect(pending.outcome).toEqual({ kind: 'unknown' });
    expect(late.outcome).toEqual({ kind: 'rejected', reason: 'not_leader' });
    await world.end();
  });

  it('schedule no extra turn for outgoing messages', async () => {
    const world = await World.ready('turns');
    await world.put(['a=1']);
    await world.converged();
    const { clock } = world.nodes.find((node) => node !== world.leader)!.proc!;
    const soon = clock.soon.bind(clock);
    let turns = 0;
    clock.soon = (run) => {
      turns++;
      soon(run);
    };
    await world.scheduler.runFor(20 * SETTINGS.heartbeatMs);
    expect(turns).toBeGreaterThanOrEqual(19);
    expect(turns).toBeLessThanOrEqual(21);
    await world.end();
  });

  it('elect a new leader quickly when the leader process exits', async () => {
    const tookMs: number[] = [];
    for (let i = 0; i < 10; i++) {
      const world = await World.ready(`gone ${i}`, { electionTimeoutMs: 5000 });
      await world.put(['a=1']);
      const fromMs = world.scheduler.nowMs;
      world.nodes[0]!.crash('kill');
      await world.elected();
      tookMs.push(world.scheduler.nowMs - fromMs);
      await world.end();
    }
    // Allow one outlier: three split votes in a row happen once in 27 runs.
    expect(tookMs.sort((a, b) => a - b)[8]).toBeLessThan(1000);
  });

  it('keep acknowledged writes when a majority loses power', { tags: 'slow' }, async () => {
    for (let seed = 0; seed < 8; seed++) {
      const world = await World.ready(`power ${seed}`);
      const acknowledged: string[] = [];
      const leader = world.nodes[0]!;
      for (let i = 0; i < 60; i++) {
        const text = `k${i}=${i}`;
        const pending = leader.propose(text);
        if (i % 3 === 0) await world.until(() => pending.outcome !== null);
        if (pending.outcome?.kind === 'applied') acknowledged.push(`k${i}`);
      }
      for (const node of world.random.fork('victims').shuffle(world.nodes).slice(0, 2)) node.crash();
      await world.scheduler.runFor(world.random.between(1, 2000));
      for (const node of world.nodes) if (node.proc === null) await world.run(node.start());
      await world.elected();
      await world.converged();
      for (const name of acknowledged) expect(world.leader!.chain.register(name)).toBe(name.slice(1));
      await world.end();
    }
  });

  it('never elect two leaders in a term across power losses', { tags: 'slow' }, async () => {
    const world = await World.ready('terms');
    const leaders = new Map<number, string>();
    const check = (): void => {
      for (const node of world.running) {
        const replica = node.host.get(GROUP);
        if (replica?.isLeader !== true) continue;
        expect(leaders.get(replica.term) ?? node.id, `term ${replica.term}`).toBe(node.id);
        leaders.set(replica.term, node.id);
      }
    };
    const random = world.random.fork('chance');
    for (let round = 0; round < 40; round++) {
      const victims = random.shuffle(world.nodes).slice(0, random.int(1, 3));
      for (const node of victims) node.crash();
      for (const node of victims) await world.run(node.start());
      const untilMs = world.scheduler.nowMs + random.between(300, 1500);
      await world.scheduler.runWhile(() => {
        check();
        return true;
      }, untilMs);
    }
    expect(leaders.size).toBeGreaterThan(5);
    await world.end();
  });
});

describe('a leader', () => {
  it('is ready only after applying all entries of earlier terms', async () => {
    const world = await World.ready('leads');
    const seen: string[] = [];
    for (let i = 0; i < 6; i++) {
      await world.put(commands(20, `r${i}-`));
      const old = await world.elected();
      const next = world.nodes.find((node) => node !== old)!;
      old.replica.transferLeader(next.id);
      let last = old.replica.commit;
      await world.until(() => {
        for (const node of world.nodes) {
          if (node.replica.isReadyLeader && node.replica.applied < last)
            seen.push(`${node.id} at ${node.replica.applied} of ${last}`);
          if (node.replica.isReadyLeader && node.replica.termAt(node.replica.applied) !== node.replica.term)
            seen.push(`${node.id} leads early`);
        }
        last = old.replica.commit;
        return next.replica.isReadyLeader;
      });
    }
    expect(seen).toEqual([]);
    await world.end();
  });
});

describe('an asymmetric partition', () => {
  it.each([
    { what: 'a follower does not hear its leader', blocked: [['n1', 'n3']], elections: 0 },
    { what: 'a leader does not hear a follower', blocked: [['n3', 'n1']], elections: 0 },
    { what: 'followers do not hear each other', blocked: [['n2', 'n3']], elections: 0 },
    {
      what: 'a leader hears nobody',
      blocked: [
        ['n2', 'n1'],
        ['n3', 'n1'],
      ],
      elections: 1,
    },
    {
      what: 'nobody hears the leader',
      blocked: [
        ['n1', 'n2'],
        ['n1', 'n3'],
      ],
      elections: 1,
    },
  ] as const)('causes no election storm: $what', { tags: 'slow' }, async ({ blocked, elections }) => {
    const world = await World.ready('one way');
    await world.put(['a=1']);
    const before = world.nodes[0]!.replica.term;
    const terms = (): number[] => world.nodes.map((node) => node.replica.term - before);
    for (const [from, to] of blocked) world.network.partition(from, to, true);
    for (let minute = 0; minute < 4; minute++) {
      await world.scheduler.runFor(15_000);
      const leading = world.nodes.filter((node) => node.replica.isReadyLeader);
      expect(leading).toHaveLength(1);
      const pending = leading[0]!.propose(`m${minute}=1`);
      await world.until(() => pending.outcome !== null);
      expect(pending.outcome!.kind).toBe('applied');
      // A split vote costs one extra term.
      expect(Math.max(...terms())).toBeLessThanOrEqual(2 * elections);
    }
    world.network.heal();
    await world.converged();
    expect(Math.max(...terms())).toBeLessThanOrEqual(2 * elections);
    await world.end();
  });
});

describe('an election with a timeout of 1,000 ms', () => {
  it.each([800, 1_200, 2_000, 3_500])('succeeds when every sync takes %i ms', async (syncMs) => {
    const world = await World.ready('slow disks', { heartbeatMs: 100, electionTimeoutMs: 1_000 });
    await world.put(['before=1']);
    world.leader!.crash('kill');
    for (const { proc } of world.running) proc!.log.setSyncLatency(0.9 * syncMs, 1.1 * syncMs);
    await world.until(() => world.leader !== null, 60_000);
    for (const { proc } of world.running) proc!.log.setSyncLatency(1, 1);
    await world.put(['after=1']);
    await world.end();
  });

  it.each([
    [3, [2]],
    [3, [3]],
    [5, [2, 4]],
  ])('succeeds among %i nodes when required voters %j take 3,000 ms to sync', async (size, slow) => {
    const world = await World.ready('some slow disks', { heartbeatMs: 100, electionTimeoutMs: 1_000 }, size);
    await world.put(['before=1']);
    world.leader!.crash('kill');
    for (const id of slow) world.nodes[id - 1]!.proc!.log.setSyncLatency(3_000, 3_000);
    const fromMs = world.scheduler.nowMs;
    await world.until(() => world.leader !== null);
    // Enough for a few rounds of votes and the no-op.
    expect(world.scheduler.nowMs - fromMs).toBeLessThan(20_000);
    await world.end();
  });
});

const MISSED = 5_000;

it('applies a large backlog over several turns', { tags: 'slow' }, async () => {
  const world = await World.ready('thousands of entries');
  const n3 = world.nodes[2]!;
  n3.crash('kill');
  const missed = Array.from({ length: MISSED }, (_, i) => world.leader!.propose(`k${i % 10}=${i}`));
  await world.until(() => missed.every(({ outcome }) => outcome?.kind === 'applied'));
  let inTurn = 0;
  let peak = 0;
  n3.machine = {
    beforeApply: () => {
      inTurn++;
      peak = Math.max(peak, inTurn);
    },
  };
  await world.run(n3.start());
  const { clock } = n3.proc!;
  const soon = clock.soon.bind(clock);
  clock.soon = (run) =>
    soon(() => {
      inTurn = 0;
      run();
    });
  await world.converged();
  expect(n3.chain.count).toBeGreaterThanOrEqual(MISSED);
  expect(peak).toBeGreaterThan(100);
  expect(peak).toBeLessThanOrEqual(1_024);
});
