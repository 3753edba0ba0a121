/** Tests the strict serializability checker on the standard anomalies, and against an exhaustive search. */
import { expect, it } from 'vitest';
import { type Access, checkSerializable, type Transaction } from '../../src/kv/chaos/checker/serializability.ts';
import { SeededRandom } from '../../src/seeded-random.ts';

/** Parses `0-9 rx=a1 wy=b2 unknown`: call and return time, reads and writes with value and version, the outcome. */
function parse(text: string, i: number): Transaction {
  const [callMs = 0, returnMs = 0] = text.split(/[- ]/, 2).map(Number);
  const accesses = (kind: string): Access[] =>
    [...text.matchAll(new RegExp(` ${kind}(.)=([a-z])?(\\d)?`, 'g'))].map(([, key = '', value = null, version]) =>
      version === undefined ? { key, value } : { key, value, version: Number(version) },
    );
  const outcome = (['unknown', 'rejected'] as const).find((each) => text.endsWith(each)) ?? 'committed';
  return { name: `t${i}`, callMs, returnMs, outcome, reads: accesses('r'), writes: accesses('w') };
}
const check = (history: string) => checkSerializable(history.split('; ').map(parse));

it.each([
  ['a serial history', '0-1 rx=0 wx=a1 wy=a1; 2-3 rx=a1 ry=a1'],
  ['a call at the instant of a return', '0-1 wx=a1; 1-2 rx=0'],
  ['an unknown transaction that commits late', '0-1 wx=a wy=a unknown; 2-3 rx=0; 4-5 rx=a1 ry=a1'],
  ['an unknown transaction that never commits', '0-1 wx=a unknown; 2-3 rx=0'],
  ['an unknown write that nobody saw', '0-1 wx=a wy=a unknown; 2-3 wy=b2; 4-5 rx=a1 ry=b2'],
])('accepts %s', (_, history) => expect(check(history)).toBeNull());

it.each([
  ['a write cycle', '0-9 wx=a1 wy=a2; 0-9 wx=b2 wy=b1', 'cycle'],
  ['read skew', '0-9 wx=a1 wy=a1; 0-9 rx=a1 ry=0', 't1 read y before it was overwritten by'],
  ['write skew', '0-9 rx=0 wy=a1; 0-9 ry=0 wx=b1', 'cycle'],
  ['a lost update', '0-9 rx=0 wx=a1; 0-9 rx=0 wx=b2', 'cycle'],
  ['a stale read', '0-1 wx=a1; 2-3 rx=0', 't0 returned before the call of'],
  ['a commit that becomes visible key by key', '0-9 wx=a1 wy=a1; 1-2 rx=a1; 3-4 ry=0', 'cycle'],
  ['a read from the future', '0-1 rx=a1; 2-3 wx=a unknown', 'cycle'],
  ['an aborted read', '0-1 wx=a rejected; 2-3 rx=a1', 'never committed'],
  ['a lost write', '0-1 wx=a1; 2-3 wx=b1', 'also holds'],
  ['a repeated write', '0-1 wx=a1; 2-3 rx=a2', 'applied twice'],
  ['a retry that reads its first attempt', '0-1 rx=a1 wx=a1', 'own write'],
  ['an unexplained version', '0-1 wx=a2', 'more versions than writes'],
  ['a partial commit', '0-1 wx=a wy=a unknown; 2-3 rx=a1 ry=0', 'only in part'],
])('rejects %s', (_, history, message) => expect(check(history)?.message).toContain(message));

it.each([
  ['a stale read', '0-1 wx=a1; 2-3 wx=b2; 4-5 wx=c3; 6-7 wx=d4; 8-9 rx=a1', 't1 t4'],
  ['an aborted read', '0-1 wx=a rejected; 0-1 wy=b1; 2-3 rx=a1', 't0 t2'],
  ['a lost write', '0-1 wx=a1; 0-1 wy=c1; 2-3 wx=b1', 't0 t2'],
  ['an unexplained version', '0-1 wx=a1; 2-3 wx=b2; 4-5 wx=c4', 't1 t2'],
  ['a partial commit', '0-1 wx=a wy=a unknown; 2-3 rx=a1; 2-3 rz=0; 4-5 ry=0', 't0 t1 t3'],
])('returns only the transactions of %s', (_, history, expected) => {
  const names = check(history)!.transactions.map(({ name }) => name);
  expect(names.sort().join(' ')).toBe(expected);
});

function hasSerialOrder(rest: readonly Transaction[], state: Record<string, number> = { x: 0, y: 0 }): boolean {
  const canBeNext = (txn: Transaction): boolean =>
    rest.every(({ returnMs }) => returnMs >= txn.callMs) &&
    txn.reads.every(({ key, version }) => state[key] === version) &&
    txn.writes.every(({ key, version }) => state[key]! + 1 === version);
  const after = ({ writes }: Transaction) => ({
    ...state,
    ...Object.fromEntries(writes.map((w) => [w.key, w.version!])),
  });
  return rest.length === 0 || rest.some((txn, i) => canBeNext(txn) && hasSerialOrder(rest.toSpliced(i, 1), after(txn)));
}

it('agrees with an exhaustive search on random histories', () => {
  const random = new SeededRandom(1);
  const access = (key: string, version: number) => ({ key, version, value: version === 0 ? null : `v${version}` });
  const someKeys = () => (['x', 'y'] as const).filter(() => random.chance(0.5));
  const verdicts = Array.from({ length: 1_000 }, () => {
    const newest = { x: 0, y: 0 };
    const history = Array.from({ length: 5 }, (_, i): Transaction => {
      const callMs = i + random.int(0, 4);
      const reads = someKeys().map((key) => access(key, Math.max(0, newest[key] - Number(random.chance(0.2)))));
      const writes = someKeys().map((key) => access(key, ++newest[key]));
      return { name: `t${i}`, callMs, returnMs: callMs + random.int(0, 4), outcome: 'committed', reads, writes };
    });
    const valid = hasSerialOrder(history);
    expect(checkSerializable(history) === null, JSON.stringify(history)).toBe(valid);
    return valid;
  });
  expect(new Set(verdicts).size).toBe(2);
});
