import { describe, expect, it } from 'vitest';
import {
  compareListings,
  compareReports,
  compareSlots,
  findDisagreement,
  findingsOf,
  type NodeReport,
  type NodeValue,
} from '../../../../src/kv/maintenance/verify/compare-replicas.ts';
import { formatNodeList } from '../../../../src/kv/maintenance/verify/difference.ts';
import type { CheckpointReport, ListedRecord, RecordListing } from '../../../../src/kv/storage/store/index.ts';
import type { SlotTotals } from '../../../../src/shardctrl/index.ts';

const NOTHING: SlotTotals = { keys: 0, bytes: 0, digest: '0'.repeat(32), idempotencyRecords: 0 };
const sums = (keys: number, name = keys): SlotTotals => ({
  keys,
  bytes: keys * 10,
  digest: String(name).padEnd(32, '0'),
  idempotencyRecords: 0,
});

const report = (more: Partial<CheckpointReport> = {}): CheckpointReport => ({
  index: 7,
  stateHash: 'h',
  served: [],
  blocks: [NOTHING, sums(3)],
  findings: [],
  findingCount: 0,
  odd: [],
  ...more,
});

const perNode = <T>(...all: readonly T[]): NodeValue<T>[] => all.map((one, i) => ({ node: `n${i + 1}`, value: one }));

describe('findDisagreement', () => {
  const outliers = (...texts: readonly string[]) =>
    findDisagreement(perNode(...texts), (text) => text)?.outliers ?? null;

  it('returns null for equal values or a single replica', () => {
    expect([outliers('a', 'a', 'a'), outliers('a'), outliers()]).toEqual([null, null, null]);
  });

  it('names the minority, or all replicas without a majority', () => {
    expect(outliers('a', 'b', 'a')).toEqual(['n2']);
    expect(outliers('a', 'b', 'a', 'c', 'a')).toEqual(['n2', 'n4']);
    expect(outliers('a', 'b')).toEqual(['n1', 'n2']);
    expect(outliers('a', 'b', 'c')).toEqual(['n1', 'n2', 'n3']);
    expect(outliers('a', 'a', 'b', 'b')).toEqual(['n1', 'n2', 'n3', 'n4']);
  });
});

describe('compareReports', () => {
  it('finds no differences in equal reports', () => {
    expect(compareReports(perNode(report(), report(), report()))).toEqual({ differences: [], blocks: [] });
  });

  it('reports differing state hashes and slot blocks', () => {
    const { differences, blocks } = compareReports(
      perNode(report(), report({ stateHash: 'other', blocks: [NOTHING, sums(2)] }), report()),
    );
    expect(blocks).toEqual([1]);
    expect(differences).toEqual([
      {
        kind: 'replicas',
        nodes: ['n2'],
        slots: null,
        key: null,
        key_encoding: null,
        detail: 'in-memory state: n2 differs from n1 and n3',
      },
    ]);
  });

  it('ignores the blocks of an incomplete scan', () => {
    expect(compareReports(perNode(report(), report({ blocks: null }), report())).blocks).toEqual([]);
    expect(compareReports(perNode(report({ blocks: null }), report({ blocks: null }))).blocks).toEqual([]);
  });

  it('includes local findings and counts the omitted ones', () => {
    const finding = { kind: 'rotten', slots: [[5, 5]], key: Buffer.from('k'), detail: 'broken' } as const;
    const one: NodeReport = { node: 'n3', value: report({ findings: [finding], findingCount: 4 }) };
    expect(findingsOf(one)).toEqual([
      { kind: 'rotten', nodes: ['n3'], slots: '5', key: 'k', key_encoding: 'utf8', detail: 'broken' },
      { kind: 'more', nodes: ['n3'], slots: null, key: null, key_encoding: null, detail: 'and 3 more' },
    ]);
    const bytes = { ...finding, key: Buffer.from([0xff, 0]) };
    expect(findingsOf({ node: 'n3', value: report({ findings: [bytes], findingCount: 1 }) })).toMatchObject([
      { key: '/wA=', key_encoding: 'base64' },
    ]);
  });
});

describe('compareSlots', () => {
  const block = (changes: Readonly<Record<number, SlotTotals>>): SlotTotals[] =>
    Array.from({ length: 256 }, (_, i) => changes[i] ?? NOTHING);

  it('merges slots that differ on the same replicas', () => {
    const intact = { 3: sums(1), 4: sums(2), 9: sums(1) };
    const { differences, slots } = compareSlots(2, perNode(block(intact), block(intact), block({ 9: sums(1, 5) })));
    expect(slots).toEqual([
      [515, 516],
      [521, 521],
    ]);
    expect(differences).toMatchObject([
      {
        nodes: ['n3'],
        slots: '515-516,521',
        detail:
          'n3 differs from n1 and n2: in slot 515 n1 has 1 keys, 10 bytes, digest 10000000; ' +
          'n2 has 1 keys, 10 bytes, digest 10000000; n3 has 0 keys, 0 bytes, digest 00000000',
      },
    ]);
  });

  it('separates slots that differ on different replicas', () => {
    const { differences } = compareSlots(0, perNode(block({ 1: sums(1) }), block({}), block({ 2: sums(1) })));
    expect(differences.map(({ nodes, slots }) => [nodes, slots])).toEqual([
      [['n1'], '1'],
      [['n3'], '2'],
    ]);
  });

  it('names both of two replicas', () => {
    const { differences } = compareSlots(0, perNode(block({ 1: sums(1) }), block({})));
    expect(differences).toMatchObject([
      { nodes: ['n1', 'n2'], detail: expect.stringMatching(/^n1 against n2, and no/) },
    ]);
  });
});

describe('compareListings', () => {
  const record = (key: string, more: Partial<ListedRecord> = {}): ListedRecord => ({
    slot: 5,
    key: Buffer.from(key),
    token: '',
    state: 'present',
    revision: 7,
    digest: 'd',
    ...more,
  });
  const listing = (records: readonly ListedRecord[], complete = true): RecordListing => ({ records, complete });
  const compare = (...all: readonly RecordListing[]) =>
    compareListings(perNode(...all)).map(({ nodes, key, detail }) => `${nodes} ${key}: ${detail}`);

  it('finds no differences in equal listings', () => {
    expect(compare(listing([record('a')]), listing([record('a')]))).toEqual([]);
  });

  it('names missing, different and corrupt records', () => {
    const all = [record('a'), record('b'), record('c')];
    expect(
      compare(
        listing(all),
        listing(all),
        listing([record('b', { revision: 6, digest: 'e' }), record('c', { state: 'rotten' })]),
      ),
    ).toEqual([
      'n3 a: n1 has revision 7; n2 has revision 7; n3 has none',
      'n3 b: n1 has revision 7; n2 has revision 7; n3 has revision 6',
      'n3 c: n1 has revision 7; n2 has revision 7; n3 has a corrupt record',
    ]);
  });

  it('reports index mismatches even if all replicas agree', () => {
    const missing = record('a', { state: 'missing', revision: 0, digest: '' });
    expect(compare(listing([missing]), listing([missing]))).toEqual([
      'n1,n2 a: n1 has an index entry, but no record; n2 has an index entry, but no record',
    ]);
    expect(
      compare(listing([record('a', { state: 'unlisted' })]), listing([record('a')]), listing([record('a')])),
    ).toEqual(['n1 a: n1 has revision 7, but no index entry; n2 has revision 7; n3 has revision 7']);
  });

  it('names idempotency records with their key', () => {
    const remembered = record('a', { token: 't', revision: 0 });
    expect(compare(listing([remembered]), listing([remembered]), listing([]))).toEqual([
      'n3 a: idempotency record t: n1 has one; n2 has one; n3 has none',
    ]);
  });

  it('ignores keys beyond a truncated listing', () => {
    const short = listing([record('a'), record('c')], false);
    expect(compare(short, listing([record('a'), record('b'), record('c'), record('d')]), short)).toEqual([
      'n2 b: n1 has none; n2 has revision 7; n3 has none',
    ]);
  });
});

it('formats node lists', () => {
  expect([
    formatNodeList([]),
    formatNodeList(['n1']),
    formatNodeList(['n1', 'n2']),
    formatNodeList(['n1', 'n2', 'n3']),
  ]).toEqual(['nobody', 'n1', 'n1 and n2', 'n1, n2 and n3']);
});
