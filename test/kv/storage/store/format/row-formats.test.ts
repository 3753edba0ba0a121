/** Pins the on-disk encodings of row keys, records and idempotency records. */
import { crc32c } from 'node:zlib';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import {
  encodeIdempotency,
  idempotencyExpires,
  idempotencyFault,
  idempotencyId,
  idempotencyScope,
  idempotencySlot,
  isIdempotencyKey,
  parseIdempotencyId,
  recordedResult,
  sameFingerprint,
} from '../../../../../src/kv/api/format/idempotency-codec.ts';
import {
  contentFault,
  decodeRecord,
  encodeRecord,
  expiresOf,
  headFault,
  recordFault,
  revisionOf,
  slotOf,
  versionOf,
} from '../../../../../src/kv/api/format/record-codec.ts';
import {
  controlKey,
  decodeKeyExpiry,
  encodeKeyExpiry,
  idempotencyRowKeyOf,
  idempotencyStart,
  idOfIdempotencyRow,
  journalKey,
  keyAfter,
  keyExpiryKey,
  keyOfRecord,
  keyOfSlotIndex,
  META_KEY,
  numberOfJournal,
  receiptKey,
  recordKey,
  slotIndexKey,
  subjectOfExpiry,
  tableStart,
  timeOfExpiry,
  totalsKey,
} from '../../../../../src/kv/storage/store/format/key-layout.ts';

const bytesOf = (...parts: readonly string[]): string => parts.join('');
const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');
const AB = Buffer.from('ab');
/** 2^48 + 2^32 + 5, which exercises both halves of a u64. */
const BIG = 0x1_0001_0000_0005;

describe('row keys', () => {
  it('have a stable encoding', () => {
    const place = idempotencyId(0x1234, AB, 'tok');
    expect({
      meta: hex(META_KEY),
      table: hex(tableStart(0x11)),
      control: hex(controlKey(7)),
      totals: hex(totalsKey(63)),
      receipt: hex(receiptKey(BIG)),
      journal: hex(journalKey(BIG)),
      record: hex(recordKey(AB)),
      slotIndex: hex(slotIndexKey(0x1234, AB)),
      firstOfSlot: hex(slotIndexKey(0x1234)),
      place: hex(place),
      idempotency: hex(idempotencyRowKeyOf(AB, 'tok', 0x1234)),
      firstIdempotencyOfSlot: hex(idempotencyStart(0x1234)),
      keyExpiry: hex(keyExpiryKey(BIG, AB)),
      firstExpiry: hex(keyExpiryKey(BIG)),
      keyExpiryValue: hex(encodeKeyExpiry(0x1234, 3)),
      after: hex(keyAfter(AB)),
    }).toEqual({
      meta: '01',
      table: '11',
      control: '0207',
      totals: '033f',
      receipt: '040001000100000005',
      journal: '050001000100000005',
      record: '106162',
      slotIndex: '1112346162',
      firstOfSlot: '111234',
      place: '123400026162746f6b',
      idempotency: '12123400026162746f6b',
      firstIdempotencyOfSlot: '121234',
      keyExpiry: '1300010001000000056162',
      firstExpiry: '130001000100000005',
      keyExpiryValue: '34120000000000000840',
      after: '616200',
    });
  });

  it('round-trip', () => {
    expect(numberOfJournal(journalKey(BIG))).toBe(BIG);
    expect(timeOfExpiry(keyExpiryKey(BIG, AB))).toBe(BIG);
    expect(hex(subjectOfExpiry(keyExpiryKey(BIG, AB)))).toBe('6162');
    expect(hex(keyOfRecord(recordKey(AB)))).toBe('6162');
    expect(hex(keyOfSlotIndex(slotIndexKey(5, AB)))).toBe('6162');
    expect(parseIdempotencyId(idOfIdempotencyRow(idempotencyRowKeyOf(AB, 'tok', 0x1234)))).toEqual({
      slot: 0x1234,
      key: AB,
      idempotencyKey: 'tok',
    });
    expect(decodeKeyExpiry(encodeKeyExpiry(0x1234, 3))).toEqual({ slot: 0x1234, revision: 3 });
    for (const length of [0, 9, 11]) expect(decodeKeyExpiry(Buffer.alloc(length))).toBeNull();
  });

  it('sort by expiry time', async () => {
    const times = fc.tuple(fc.nat(2 ** 40), fc.nat(2 ** 40));
    const sign = (n: number): number => Math.sign(n);
    await fc.assert(
      fc.property(times, ([a, b]) => {
        expect(sign(Buffer.compare(keyExpiryKey(a * 8), keyExpiryKey(b * 8)))).toBe(sign(a - b));
      }),
      { seed: 1, numRuns: 100 },
    );
  });
});

describe('a record', () => {
  const fields = { slot: 0x1234, contentType: 'text/x-mine', revision: 258, version: 2, expiresMs: 1_000_000 };
  const row = encodeRecord(AB, fields, Buffer.from('hello'));

  it('has a stable encoding for known and custom content types', () => {
    expect(hex(row)).toBe(
      // format, type, slot, header CRC, value CRC, value length, revision, version, expiry, content type, value
      bytesOf(
        '01ff3412',
        'b5a28235',
        '4cbb719a',
        '05000000',
        '0000000000207040',
        '0000000000000040',
        '0000000080842e41',
        '0b00',
        hex(Buffer.from('text/x-mine')),
        hex(Buffer.from('hello')),
      ),
    );
    expect(hex(encodeRecord(AB, { ...fields, contentType: 'application/json' }, Buffer.from('{}')))).toBe(
      bytesOf(
        '01043412',
        '7e952786',
        'aad07b29',
        '02000000',
        '0000000000207040',
        '0000000000000040',
        '0000000080842e41',
        '7b7d',
      ),
    );
  });

  it('round-trips', () => {
    expect(recordFault(AB, row)).toBeNull();
    expect(contentFault(row)).toBeNull();
    const { slot, expiresMs, ...rest } = fields;
    expect(decodeRecord(row)).toEqual({ ...rest, expiresMs, value: Buffer.from('hello') });
    expect([slotOf(row), revisionOf(row), versionOf(row), expiresOf(row)]).toEqual([slot, 258, 2, 1_000_000]);
  });

  it('is checked for format, lengths and checksums', () => {
    expect(headFault(AB, Buffer.of(5))).toBe('unknown record format 5');
    for (const length of [0, 1, 39, 40, 41, row.length - 1]) {
      expect(headFault(AB, row.subarray(0, length))).toBe('record lengths do not add up');
    }
    expect(headFault(AB, Buffer.concat([row, Buffer.of(0)]))).toBe('record lengths do not add up');
    expect(headFault(Buffer.from('ac'), row)).toBe('checksum of the record head does not match');
    const changed = Buffer.from(row);
    changed[row.length - 1]! ^= 1;
    expect([headFault(AB, changed), recordFault(AB, changed)]).toEqual([null, 'checksum of the value does not match']);
  });

  it('is checked for valid numbers and content type on import', () => {
    const broken = (more: Partial<typeof fields>): string | null =>
      contentFault(encodeRecord(AB, { ...fields, ...more }, AB));
    const numbers = 'record has an invalid revision, version or expiry';
    expect([broken({}), broken({ version: 0 }), broken({ expiresMs: 0 })]).toEqual([null, null, null]);
    expect([broken({ revision: 0 }), broken({ revision: 1.5 }), broken({ revision: -1 })]).toEqual([
      numbers,
      numbers,
      numbers,
    ]);
    expect([broken({ version: 0.5 }), broken({ expiresMs: -1 })]).toEqual([numbers, numbers]);
    const unknown = encodeRecord(AB, { ...fields, contentType: 'application/json' }, AB);
    expect(contentFault(unknown)).toBeNull();
    unknown[1] = 200;
    expect(contentFault(unknown)).toBe('unknown content type 200');
    expect(() => decodeRecord(unknown)).toThrow('unknown content type 200');
  });
});

describe('an idempotency record', () => {
  const place = idempotencyId(0x1234, AB, 'tok');
  const fingerprint = Buffer.from(Array.from({ length: 16 }, (_, i) => i + 1));
  const results = [
    { kind: 'stored', created: true, revision: 258, version: 1 },
    { kind: 'stored', created: false, revision: 259, version: 2 },
    { kind: 'deleted', revision: 260 },
    { kind: 'missing' },
    { kind: 'precondition_failed', revision: 261 },
    { kind: 'precondition_failed', revision: null },
  ] as const;

  it('has a stable encoding and round-trips its result', () => {
    const rows = results.map((result) => encodeIdempotency(place, 0x1234, fingerprint, 1_000_000, result));
    expect(rows.map((row) => [...row.subarray(0, 4)])).toEqual([1, 2, 3, 4, 5, 6].map((n) => [1, n, 0x34, 0x12]));
    expect(hex(rows[0]!)).toBe(
      // format, outcome, slot, checksum, fingerprint, expiry, revision, version
      bytesOf('01013412', '0087cb96', hex(fingerprint), '0000000080842e41', '0000000000207040', '000000000000f03f'),
    );
    expect(rows.map(recordedResult)).toEqual(results);
    for (const row of rows) {
      expect(idempotencyFault(place, row)).toBeNull();
      expect([idempotencySlot(row), idempotencyExpires(row)]).toEqual([0x1234, 1_000_000]);
    }
  });

  it('stores a result without a fixed layout as checksummed JSON', () => {
    const result = { kind: 'custom', value: 'ü' };
    const row = encodeIdempotency(place, 0x1234, fingerprint, 1_000_000, result as never);
    expect([idempotencyFault(place, row), recordedResult(row)]).toEqual([null, result]);
    expect(idempotencyFault(place, row.subarray(0, -1))).toContain('checksum');
  });

  it('matches only its own fingerprint', () => {
    const row = encodeIdempotency(place, 0x1234, fingerprint, 1_000_000, results[0]);
    expect(sameFingerprint(row, fingerprint)).toBe(true);
    for (const at of [0, 15]) {
      const other = Buffer.from(fingerprint);
      other[at]! ^= 1;
      expect(sameFingerprint(row, other)).toBe(false);
    }
  });

  it('is checked for format, length, checksum, outcome and expiry', () => {
    const row = encodeIdempotency(place, 0x1234, fingerprint, 1_000_000, results[0]);
    expect(idempotencyFault(place, Buffer.of(2))).toBe('idempotency record format 2, expected 1');
    for (const length of [0, 1, 47]) {
      expect(idempotencyFault(place, row.subarray(0, length))).toBe('idempotency record has the wrong length');
    }
    expect(idempotencyFault(idempotencyId(0x1234, AB, 'tik'), row)).toBe(
      'checksum of the idempotency record does not match',
    );
    for (let at = 1; at < row.length; at++) {
      const changed = Buffer.from(row);
      changed[at]! ^= 0x10;
      expect(idempotencyFault(place, changed), `byte ${at}`).toBe('checksum of the idempotency record does not match');
    }
    for (const outcome of [0, 7]) {
      const unknown = Buffer.from(row);
      unknown[1] = outcome;
      unknown.writeUInt32LE(crc32c(unknown.subarray(8), crc32c(unknown.subarray(0, 4), crc32c(place))), 4);
      expect(idempotencyFault(place, unknown)).toBe(`unknown recorded outcome ${outcome}`);
    }
    const late = encodeIdempotency(place, 0x1234, fingerprint, 0.5, results[0]);
    expect(idempotencyFault(place, late)).toBe('idempotency record has an invalid expiry');
  });

  it('has a key of 1 to 128 visible ASCII characters', () => {
    for (const key of ['a', '!', '~', 'x'.repeat(128)]) expect(isIdempotencyKey(key), key).toBe(true);
    for (const key of ['', ' ', 'a b', '\x7f', 'ä', 'x'.repeat(129)]) expect(isIdempotencyKey(key), key).toBe(false);
  });

  it('has room for the scope of a token before the longest key', () => {
    const scope = idempotencyScope('0123456789abcdef');
    expect(isIdempotencyKey(scope + 'x'.repeat(128))).toBe(true);
    for (const key of ['', 'x'.repeat(129), `${scope}x`]) expect(isIdempotencyKey(scope + key), key).toBe(false);
  });
});

it('stores the stamp of a log between the header and the value', () => {
  const stamp = { isCounter: true, createdMs: 1, previousMs: 2, appendedMs: 3, forks: ':7-3' };
  const fields = { slot: 1, contentType: 'a/b', revision: 1, version: 1, expiresMs: 0, stamp };
  const row = encodeRecord(Buffer.from('{a}'), fields, Buffer.from('7'));
  expect([row[0], row.toString('hex', 45)]).toEqual([
    3,
    '01000000000000f03f00000000000000400000000000000840043a372d3337',
  ]);
  expect(decodeRecord(row)).toMatchObject({ stamp, value: Buffer.from('7') });
  row[50]! ^= 1;
  expect(headFault(Buffer.from('{a}'), row)).toContain('checksum');
});
