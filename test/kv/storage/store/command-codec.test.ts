/** Round-trip and fuzz tests for the command and result codecs. */
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { Table } from '../../../../src/kv/storage/store/format/key-layout.ts';
import {
  addsData,
  decodeCommand,
  decodeLookup,
  decodeResult,
  encodeCommand,
  encodeLookup,
  encodeResult,
  hasIdempotencyKey,
  hasTtl,
  type KvCommand,
  type KvResult,
  type LookupResult,
  setTimestamp,
} from '../../../../src/kv/storage/store/index.ts';
import { normalizeSlots, SLOT_COUNT } from '../../../../src/shardctrl/index.ts';
import { del, EVERYTHING, idempotencyOf, put } from './support/commands.ts';
import { Machine } from './support/machine.ts';

const count = fc.maxSafeNat();
const key = fc.uint8Array({ minLength: 1, maxLength: 40 }).map((bytes) => Buffer.from(bytes));
const idempotencyKey = fc.string({
  minLength: 1,
  maxLength: 128,
  unit: fc.integer({ min: 0x21, max: 0x7e }).map((code) => String.fromCharCode(code)),
});
const idempotency = fc.option(
  fc.record({
    key: idempotencyKey,
    fingerprint: fc.uint8Array({ minLength: 16, maxLength: 16 }).map((b) => Buffer.from(b)),
  }),
);
const condition = fc.oneof(
  fc.constantFrom({ kind: 'none' as const }, { kind: 'exists' as const }, { kind: 'absent' as const }),
  fc.record({ kind: fc.constant('revision' as const), revision: count }),
);
const slot = fc.nat(SLOT_COUNT - 1);
const slots = fc
  .array(fc.tuple(slot, slot), { minLength: 1, maxLength: 8 })
  .map((pairs) => normalizeSlots(pairs.map(([a, b]) => [Math.min(a, b), Math.max(a, b)] as const)));
const bytes = fc.uint8Array({ maxLength: 60 }).map((b) => Buffer.from(b));
const dueRecords = fc.array(fc.record({ key, idempotencyKey }), { maxLength: 3 });
const move = count;
const round = count;
const digest = fc.uint8Array({ minLength: 16, maxLength: 16 }).map((b) => Buffer.from(b).toString('hex'));
const kind = <K extends string>(name: K) => fc.constant(name);

const changeRow = fc
  .tuple(fc.constantFrom(Table.DirtyKey, Table.Tombstone), fc.nat(SLOT_COUNT - 1), bytes)
  .map(([table, slot, rest]) => Buffer.from([table, slot >> 8, slot & 0xff, 0, ...rest]));

const command: fc.Arbitrary<KvCommand> = fc.oneof(
  fc.record({
    kind: kind('put'),
    key,
    value: bytes,
    contentType: fc.constantFrom('application/octet-stream', 'text/plain', 'application/json', 'x/ünicode', ''),
    ttlMs: count,
    condition,
    idempotency,
  }),
  fc.record({ kind: kind('delete'), key, condition, idempotency }),
  fc.record({
    kind: kind('expire'),
    keys: fc.array(fc.record({ key, revision: count }), { maxLength: 3 }),
    idempotency: dueRecords,
  }),
  fc.record({ kind: kind('page'), move, slots, records: fc.array(bytes, { maxLength: 3 }) }),
  fc.record({ kind: kind('forget'), rows: fc.array(changeRow, { maxLength: 3 }) }),
  fc.record({ kind: kind('init'), slots }),
  fc.record({ kind: kind('mark'), checkpointId: idempotencyKey }),
  fc.record({ kind: kind('begin_export'), move, slots }),
  fc.record({ kind: kind('freeze'), move, round, slots }),
  fc.record({
    kind: kind('install'),
    move,
    round,
    slots,
    digest,
    revision: fc.maxSafeNat().map((n) => Math.floor(n / 2)),
    clockMs: count,
    handoff: fc.record({ freeze: fc.tuple(count, count), inherited: fc.array(fc.tuple(count, count)) }),
  }),
  fc.record({ kind: kind('fence'), move, round, slots }),
  fc.record({ kind: kind('thaw'), move, round, slots }),
  fc.record({ kind: kind('abort_import'), move, slots }),
  fc.record({ kind: kind('unfreeze'), move, slots }),
  fc.record({ kind: kind('release'), move, slots }),
);

describe('command codec', () => {
  it('round-trips commands with their latest timestamp', { tags: 'slow' }, async () => {
    await fc.assert(
      fc.property(command, count, count, (given, firstMs, timestampMs) => {
        const encoded = encodeCommand(given, firstMs);
        setTimestamp(encoded, timestampMs);
        expect(decodeCommand(encoded)).toEqual({ timestampMs, command: given });
      }),
      { seed: 1, numRuns: 2_000 },
    );
  });

  it('decodes without copying the value', () => {
    const encoded = encodeCommand(put('k', 'value'), 1);
    const decoded = decodeCommand(encoded);
    if (!('command' in decoded) || decoded.command.kind !== 'put') throw new Error('expected a put');
    encoded[encoded.length - 1] = '!'.charCodeAt(0);
    expect(Buffer.from(decoded.command.value).toString()).toBe('valu!');
  });

  it('decodes and applies arbitrary bytes without throwing', { tags: 'slow' }, async () => {
    const shard = await Machine.create();
    await shard.run({ kind: 'init', slots: [[0, 9_000]] });
    const mutated = fc
      .tuple(command, count, fc.array(fc.tuple(fc.nat(400), fc.nat(255)), { maxLength: 4 }), fc.nat(30))
      .map(([given, timestampMs, changes, cut]) => {
        const encoded = Buffer.from(encodeCommand(given, timestampMs));
        for (const [at, value] of changes) if (at < encoded.length) encoded[at] = value;
        return encoded.subarray(0, encoded.length - Math.max(0, cut - 25));
      });
    await fc.assert(
      fc.property(fc.oneof(mutated, bytes), (data) => {
        const result = shard.applyBytes(data);
        expect(typeof result.kind).toBe('string');
      }),
      { seed: 2, numRuns: 5_000 },
    );
  });

  it('rejects an unknown version or tag', () => {
    const encoded = encodeCommand(put('k', 'v'), 1);
    encoded[0] = 9;
    expect(decodeCommand(encoded)).toEqual({ kind: 'malformed', detail: 'command has format 9, expected 1' });
    encoded[0] = 1;
    encoded[1] = 99;
    expect(decodeCommand(encoded)).toEqual({ kind: 'malformed', detail: 'command has unknown kind 99' });
    expect(decodeCommand(Buffer.alloc(0))).toMatchObject({ kind: 'malformed' });
  });
});

const RESULTS: readonly KvResult[] = [
  { kind: 'stored', created: true, revision: 2 ** 53 - 1, version: 3 },
  { kind: 'stored', created: false, revision: 1, version: 2 },
  { kind: 'deleted', revision: 7 },
  { kind: 'missing' },
  { kind: 'precondition_failed', revision: null },
  { kind: 'precondition_failed', revision: 4 },
  { kind: 'conflict' },
  { kind: 'not_serving', slot: 16_383, state: 3, move: 2 ** 40 },
  { kind: 'malformed', detail: 'grün' },
  { kind: 'busy' },
  { kind: 'installed', index: 3, totals: { keys: 1, bytes: 2, digest: '0'.repeat(32), idempotencyRecords: 0 } },
  { kind: 'expired', keys: 3 },
  { kind: 'marked', index: 9 },
];

const record = { value: Buffer.from('v'), contentType: 'text/plain', revision: 5, version: 2, expiresMs: 9 };
const LOOKUPS: readonly LookupResult[] = [
  { kind: 'found', record },
  { kind: 'found', record: { ...record, value: Buffer.alloc(0), contentType: 'a/ü', expiresMs: 0 } },
  { kind: 'missing' },
  { kind: 'not_serving', slot: 0, state: 0, move: 0 },
];

describe('result codec', () => {
  it('round-trips results', () => {
    for (const result of RESULTS) expect(decodeResult(encodeResult(result))).toEqual(result);
    for (const result of LOOKUPS) expect(decodeLookup(encodeLookup(result))).toEqual(result);
  });

  it('decodes arbitrary bytes without throwing', { tags: 'slow' }, async () => {
    const samples = [...RESULTS.map(encodeResult), ...LOOKUPS.map(encodeLookup)];
    const damaged = fc.tuple(fc.constantFrom(...samples), fc.nat(60), fc.nat(255)).map(([sample, at, value]) => {
      const changed = Buffer.from(sample);
      changed[at % changed.length] = value;
      return changed;
    });
    await fc.assert(
      fc.property(fc.oneof(damaged, bytes), (data) => {
        expect(typeof decodeResult(data).kind).toBe('string');
        expect(typeof decodeLookup(data).kind).toBe('string');
      }),
      { seed: 3, numRuns: 3_000 },
    );
    expect(decodeResult(Buffer.from([2, 3]))).toEqual({
      kind: 'undecodable',
      detail: 'result has format 2, expected 1',
    });
  });
});

describe('command traits and validation', () => {
  const idempotency = idempotencyOf('t', 1);

  it.each<[string, KvCommand, boolean[]]>([
    ['a put', put('k', 'v'), [true, false, false]],
    ['a put with an idempotency key and a TTL', put('k', 'v', { idempotency, ttlMs: 1 }), [true, true, true]],
    ['a delete', del('k'), [false, false, false]],
    ['a delete with an idempotency key', del('k', { idempotency }), [false, true, false]],
    ['a page', { kind: 'page', move: 7, slots: EVERYTHING, records: [] }, [true, false, false]],
    ['a mark whose bytes resemble a write', { kind: 'mark', checkpointId: 'x'.repeat(127) }, [false, false, false]],
  ])('reads the traits of %s', (_, command, expected) => {
    const bytes = encodeCommand(command, 1);
    expect([addsData(bytes), hasIdempotencyKey(bytes), hasTtl(bytes)]).toEqual(expected);
  });

  it.each<[string, KvCommand, string]>([
    [
      'a dirty key beyond the last slot',
      { kind: 'forget', rows: [Buffer.of(Table.DirtyKey, SLOT_COUNT >> 8, 0, 0)] },
      'not a dirty key',
    ],
  ])('rejects %s', (_, command, why) => {
    expect(decodeCommand(encodeCommand(command, 1))).toEqual({
      kind: 'malformed',
      detail: expect.stringContaining(why),
    });
  });
});
