import { describe, expect, it } from 'vitest';
import { SimScheduler } from '../../../support/clock.js';
import type { PersistedState } from '../../../support/durable-log.js';
import { SimRandom } from '../../../support/random.js';
import type { SimNode } from '../../cluster/sim-node.js';
import { Trace } from '../../common/trace.js';
import { DiskRollback } from './disk-rollback.js';

const GROUP = 1;
const PERSISTED: PersistedState = { term: 4, vote: 2, last: 20, lastTerm: 4 };

interface Other {
  persisted: PersistedState;
  role: string;
  holds: number;
  up: boolean;
  voters: readonly string[];
}

const ALL = ['n1', 'n2', 'n3'];
const confOf = (voters: readonly string[], learners: readonly string[] = []) => {
  const members = (nodes: readonly string[]) => nodes.map((node) => ({ node, id: Number(node.slice(1)) }));
  return { voters: members(voters), outgoing: [], learners: members(learners), learnersNext: [], autoLeave: false };
};

/** Three nodes. n1 is rolled back as soon as that is safe for the other two. */
class Trio {
  readonly scheduler = new SimScheduler();
  readonly others: Record<string, Other> = {
    n2: { persisted: PERSISTED, role: 'leader', holds: 20, up: true, voters: ALL },
    n3: { persisted: PERSISTED, role: 'follower', holds: 20, up: true, voters: ALL },
  };
  membersChange = false;
  /** The configuration of n1's replica. */
  own: { learners: readonly string[]; confIndex: number } = { learners: [], confIndex: 0 };
  groups: readonly number[] = [GROUP];
  begun = false;
  rolledBackMs: number | null = null;
  restartedMs: number | null = null;

  #other(id: string): SimNode {
    const other = this.others[id]!;
    const members = ALL.map((node) => ({ node }));
    const replica = {
      members,
      failure: null,
      get role() {
        return other.role;
      },
      get conf() {
        return confOf(other.voters);
      },
    };
    return {
      id,
      persisted: () => new Map([[GROUP, other.persisted]]),
      holds: (_: number, index: number) => index <= other.holds,
      get node() {
        return other.up ? { host: { get: () => replica } } : null;
      },
    } as unknown as SimNode;
  }

  async play(change: () => void = () => {}, changeMs = 30_000): Promise<void> {
    const { scheduler } = this;
    const node = {
      id: 'n1',
      persisted: () => new Map(this.groups.map((group) => [group, PERSISTED])),
      node: {
        host: {
          get: () => ({ failure: null, conf: confOf(ALL, this.own.learners), confIndex: this.own.confIndex }),
        },
      },
      copy: () => {
        this.begun = true;
        return {};
      },
      crash: () => {},
      rollBack: () => {
        this.rolledBackMs ??= scheduler.nowMs;
      },
    } as unknown as SimNode;
    const rollback = new DiskRollback({
      scheduler,
      random: new SimRandom(1),
      nodes: [node, this.#other('n2'), this.#other('n3')],
      trace: new Trace(scheduler, false),
      membersChange: this.membersChange,
      committed: () => ({ index: 18, term: 4 }),
      allowed: () => true,
      claim: () => {},
      restartWithin: () => {
        this.restartedMs ??= scheduler.nowMs;
      },
    });
    scheduler.at(changeMs, change);
    rollback.begin(node);
    await scheduler.runFor(60_000);
  }
}

describe('DiskRollback', () => {
  it('rolls back once the peers hold everything the node has persisted', async () => {
    const trio = new Trio();
    await trio.play();
    expect(trio.rolledBackMs).not.toBeNull();
    expect(trio.rolledBackMs).toBe(trio.restartedMs);
  });

  it.each<[string, Partial<Other>]>([
    ['is down', { up: false }],
    ['lacks an entry that the node acknowledged', { holds: 19 }],
    ['is in an earlier term', { persisted: { ...PERSISTED, term: 3 } }],
    ['may still vote in its term', { persisted: { ...PERSISTED, vote: 0 } }],
    ['campaigns in its term', { role: 'candidate' }],
    ['is in a later term but lacks a committed entry', { persisted: { ...PERSISTED, term: 5 }, holds: 17 }],
    [
      'is in a later term but lacks an entry that may still commit',
      { persisted: { ...PERSISTED, term: 5 }, holds: 19 },
    ],
  ])('does not roll back while a peer %s', async (_, state) => {
    const trio = new Trio();
    Object.assign(trio.others['n3']!, state);
    await trio.play();
    expect(trio.rolledBackMs).toBeNull();
    expect(trio.restartedMs).not.toBeNull();
  });

  it('ignores uncommitted entries once all peers are in a later term', async () => {
    const trio = new Trio();
    for (const other of Object.values(trio.others))
      Object.assign(other, { persisted: { ...PERSISTED, term: 5, vote: 0 }, holds: 18 });
    await trio.play();
    expect(trio.rolledBackMs).not.toBeNull();
  });
});

describe('DiskRollback with membership changes', () => {
  const trioOf = (change: Partial<Pick<Trio, 'own' | 'groups'>> = {}): Trio =>
    Object.assign(new Trio(), { membersChange: true }, change);

  it('rolls back if the configuration is unchanged', async () => {
    const trio = trioOf();
    await trio.play();
    expect(trio.rolledBackMs).not.toBeNull();
  });

  it('does not roll back if a peer has a different configuration', async () => {
    const trio = trioOf();
    await trio.play(() => {
      trio.others['n3']!.voters = ['n1', 'n2', 'n4'];
    }, 0);
    expect(trio.begun).toBe(true);
    expect(trio.rolledBackMs).toBeNull();
    expect(trio.restartedMs).not.toBeNull();
  });

  it('does not roll back if the node has joined or left a group', async () => {
    for (const groups of [[GROUP, 2], []]) {
      const trio = trioOf();
      await trio.play(() => {
        trio.groups = groups;
      }, 0);
      expect(trio.begun).toBe(true);
      expect(trio.rolledBackMs).toBeNull();
    }
  });

  it.each([
    ['a member is being added', { learners: ['n4'], confIndex: 0 }],
    ['its configuration is not on the disk yet', { learners: [], confIndex: 21 }],
  ])('takes no copy while %s', async (_, own) => {
    const trio = trioOf({ own });
    await trio.play();
    expect(trio.begun).toBe(false);
  });
});
