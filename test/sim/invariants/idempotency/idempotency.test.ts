/** Shows each idempotency invariant a violation, to prove that it can fail. */
import { describe, expect, it } from 'vitest';
import { type Handler, Rpc } from '../../../../src/kv/cluster/rpc/rpc.ts';
import { Method } from '../../../../src/kv/cluster/rpc/typed-rpc.ts';
import { encodeRejection } from '../../../../src/kv/data/routing/forward-codec.ts';
import type { KvCommand, KvResult } from '../../../../src/kv/storage/store/index.ts';
import type { ProposalWaiter } from '../../../../src/raft/index.ts';
import { PendingProposals } from '../../../../src/raft/runtime/apply/pending-proposals.ts';
import { Replica } from '../../../../src/raft/runtime/replica.ts';
import { spyOn, withSpies } from '../../common/spy.ts';
import { AtMostOnce } from './at-most-once.ts';
import { ForwardedOutcome } from './forwarded-outcome.ts';
import { RejectionIsFinal } from './rejection-is-final.ts';

describe('AtMostOnce', () => {
  const write = (idempotencyKey: string, fingerprint: number): KvCommand => ({
    kind: 'put',
    key: Buffer.from('k'),
    value: Buffer.from('v'),
    contentType: '',
    ttlMs: 0,
    condition: { kind: 'none' },
    idempotency: { key: idempotencyKey, fingerprint: Buffer.alloc(16, fingerprint) },
  });
  const stored = (revision: number): KvResult => ({ kind: 'stored', created: true, revision, version: 1 });

  it('detects a repeated write without an idempotency key', () => {
    const invariant = new AtMostOnce();
    const own = { ...write('', 1), value: Buffer.from('c1-7..'), idempotency: null } as KvCommand;
    expect(invariant.applied(own, { kind: 'precondition_failed' } as KvResult)).toBeNull();
    expect(invariant.applied(own, stored(5))).toBeNull();
    expect(invariant.applied(own, stored(9))).toMatch(/k=c1-7.. was stored as 5, and again as 9/);
  });

  it('accepts a replayed result, a conflict and an unserved slot', () => {
    const invariant = new AtMostOnce();
    const all: [KvCommand, KvResult][] = [
      [write('t', 1), { kind: 'not_serving', slot: 1, state: 3, move: 7 }],
      [write('t', 1), stored(5)],
      [write('t', 1), stored(5)],
      [write('t', 2), { kind: 'conflict' }],
      [write('u', 1), stored(6)],
    ];
    expect(all.map(([command, result]) => invariant.applied(command, result))).toEqual(all.map(() => null));
  });

  it('detects a second effect and a result replayed for a different write', () => {
    const invariant = new AtMostOnce();
    invariant.applied(write('t', 1), stored(5));
    expect(invariant.applied(write('t', 1), stored(6))).toMatch(
      /at most once: put of k .*"revision":6.* expected .*"revision":5/,
    );
    expect(invariant.applied(write('t', 2), stored(5))).toMatch(/expected \{"kind":"conflict"\}/);
  });

  it.each<KvResult>([{ kind: 'refused', error: { code: 'lock_held', detail: '' } }, { kind: 'not_a_number' }])(
    'accepts a new result after $kind, but not $kind after a recorded result',
    (refusal) => {
      const invariant = new AtMostOnce();
      expect(invariant.applied(write('t', 1), refusal)).toBeNull();
      expect(invariant.applied(write('t', 1), stored(5))).toBeNull();
      expect(invariant.applied(write('t', 1), refusal)).toMatch(/expected .*"revision":5/);
    },
  );
});

describe('ForwardedOutcome', () => {
  /** Returns the violations of a handler that proposes a forwarded write, and rejects it after `complete`. */
  async function rejectAfter(complete: (waiter: ProposalWaiter) => void): Promise<string[]> {
    const violations: string[] = [];
    const ignore = (): void => {};
    const handleWrite: Handler = (_from, body, reply) => {
      Replica.prototype.propose(body, { applied: ignore, rejected: ignore, unknown: ignore });
      reply(encodeRejection('not_leader', null));
    };
    await withSpies(
      () =>
        new ForwardedOutcome((what) => violations.push(what)).during(async () =>
          Rpc.prototype.handle(Method.Write, handleWrite),
        ),
      [
        spyOn(Rpc.prototype, 'handle', () => (_method, handler) => handler('n1', Buffer.alloc(0), ignore)),
        spyOn(Replica.prototype, 'propose', () => (_data, waiter) => complete(waiter)),
      ],
    );
    return violations;
  }

  it.each<[string, (waiter: ProposalWaiter) => void]>([
    ['is pending', () => {}],
    ['has an unknown outcome', (waiter) => waiter.unknown()],
    ['was applied', (waiter) => waiter.applied({ kind: 'committed' }, 7 as never)],
  ])('detects the rejection of a write whose entry %s', async (_state, complete) => {
    expect(await rejectAfter(complete)).toEqual([expect.stringContaining('n1 got a rejection')]);
  });

  it.each<[string, (waiter: ProposalWaiter) => void]>([
    ['rejected', (waiter) => waiter.rejected('not_leader')],
    ['blocked', (waiter) => waiter.applied({ kind: 'blocked', cause: 'slot_moving' }, 7 as never)],
  ])('accepts the rejection of a write whose entry was %s', async (_state, complete) => {
    expect(await rejectAfter(complete)).toEqual([]);
  });
});

describe('RejectionIsFinal', () => {
  it('detects a rejected proposal that is committed', async () => {
    const refused = new RejectionIsFinal(() => {});
    const reasons: string[] = [];
    const supersede = spyOn(Replica.prototype, 'propose', () => (_data, waiter) => {
      const pending = new PendingProposals();
      pending.add(7 as never, 3 as never, waiter);
      pending.committed(7 as never, 4 as never, null);
    });
    const propose = async (): Promise<void> => {
      const waiter = { rejected: (reason: string) => reasons.push(reason) } as unknown as ProposalWaiter;
      Replica.prototype.propose.call({ group: 1 } as unknown as Replica, Buffer.alloc(0), waiter);
    };
    await withSpies(() => refused.during(propose), [supersede]);
    expect(reasons).toEqual(['superseded']);
    expect([refused.finalCheck(() => undefined), refused.finalCheck(() => 4)]).toEqual([null, null]);
    expect(refused.finalCheck((group, index) => (group === 1 && index === 7 ? 3 : undefined))).toMatch(
      /entry 7 of s1, of term 3, is committed/,
    );
  });
});
