/**
 * Pins the encodings of log commands, forwarded results and page records. Other builds read these bytes, so existing
 * expectations must never change.
 */
import { describe, expect, it } from 'vitest';
import { contentTypeCode, contentTypeOfCode } from '../../../../../src/kv/api/format/content-type.ts';
import { encodeIdempotency, idempotencyId } from '../../../../../src/kv/api/format/idempotency-codec.ts';
import {
  decodePageRecord,
  encodePageRecord,
  encodeRemoval,
  PageKind,
} from '../../../../../src/kv/api/format/page-codec.ts';
import { encodeRecord } from '../../../../../src/kv/api/format/record-codec.ts';
import { decodeKeyWrite, hasTtl } from '../../../../../src/kv/storage/store/command-codec.ts';
import {
  decodeCommand,
  decodeLookup,
  decodeResult,
  deleteAtRevision,
  encodeCommand,
  encodeLookup,
  encodeResult,
  type KvCommand,
} from '../../../../../src/kv/storage/store/index.ts';
import { slotOfKey } from '../../../../../src/shardctrl/index.ts';
import { del, idempotencyOf, put } from '../support/commands.ts';

const hex = (bytes: Uint8Array): string => Buffer.from(bytes).toString('hex');
const text = (string: string): string => hex(Buffer.from(string));
const bytesOf = (...parts: readonly string[]): string => parts.join('');
const fromHex = (...parts: readonly string[]): Buffer => Buffer.from(bytesOf(...parts), 'hex');

/** Doubles, little-endian. */
const ZERO = '0000000000000000';
const ONE = '000000000000f03f';
const TWO = '0000000000000040';
const THREE = '0000000000000840';
const FIVE = '0000000000001440';
const STAMP = FIVE;
const SLOTS = [
  [1, 2],
  [0x1234, 0x1234],
] as const;
const SLOTS_BYTES = bytesOf('0200', '01000200', '34123412');
const FINGERPRINT = '07'.repeat(16);
const DIGEST = '0123456789abcdef0123456789abcdef';
const KEYS = [{ key: Buffer.from('k'), idempotencyKey: 't' }];
/** 7,629: the slot of `k`. */
const DUE_RECORDS = bytesOf('01000000', '0100', text('k'), '01', text('t'));

const HANDOFF = { freeze: [1, 2], inherited: [[3, 5]] } as const;

const COMMANDS: readonly (readonly [KvCommand, string])[] = [
  [put('k', 'v'), bytesOf('0101', STAMP, '0000', '0100', ZERO, ZERO, text('k'), text('v'))],
  [
    put('k', 'v', {
      contentType: 'a/ü',
      ttlMs: 2,
      condition: { kind: 'revision', revision: 3 },
      idempotency: idempotencyOf('t', 7),
    }),
    bytesOf(
      '0101',
      STAMP,
      '07ff',
      '0100',
      TWO,
      THREE,
      text('k'),
      '0400',
      text('a/ü'),
      '01',
      text('t'),
      FINGERPRINT,
      text('v'),
    ),
  ],
  [
    put('k', '', { contentType: 'application/json', condition: { kind: 'exists' } }),
    bytesOf('0101', STAMP, '0104', '0100', ZERO, ZERO, text('k')),
  ],
  [del('k', { condition: { kind: 'absent' } }), bytesOf('0102', STAMP, '0200', '0100', ZERO, ZERO, text('k'))],
  [
    del('k', { idempotency: idempotencyOf('t', 7) }),
    bytesOf('0102', STAMP, '0400', '0100', ZERO, ZERO, text('k'), '01', text('t'), FINGERPRINT),
  ],
  [
    { kind: 'expire', keys: [{ key: Buffer.from('k'), revision: 3 }], idempotency: KEYS },
    bytesOf('0103', STAMP, '01000000', '0100', text('k'), THREE, DUE_RECORDS),
  ],
  [
    { kind: 'page', move: 2, slots: SLOTS, records: [Buffer.from('rec')] },
    bytesOf('0104', STAMP, TWO, SLOTS_BYTES, '01000000', '03000000', text('rec')),
  ],
  [{ kind: 'init', slots: SLOTS }, bytesOf('0106', STAMP, SLOTS_BYTES)],
  [
    { kind: 'forget', rows: [Buffer.from('15123400', 'hex'), Buffer.from('16000001', 'hex')] },
    bytesOf('0109', STAMP, '02000000', '0400', '15123400', '0400', '16000001'),
  ],
  [{ kind: 'mark', checkpointId: 'n1/s1' }, bytesOf('0107', STAMP, '0500', text('n1/s1'))],
  [{ kind: 'begin_export', move: 2, slots: SLOTS }, bytesOf('010a', STAMP, TWO, SLOTS_BYTES, '00')],
  [
    { kind: 'begin_export', move: 2, slots: SLOTS, child: { id: 3, members: [{ node: 'n1', replica: 2 }] } },
    bytesOf('010a', STAMP, TWO, SLOTS_BYTES, '01', THREE, '0100', '0000', TWO, '0200', text('n1')),
  ],
  [{ kind: 'freeze', move: 2, round: 3, slots: SLOTS }, bytesOf('010b', STAMP, TWO, THREE, SLOTS_BYTES)],
  [
    { kind: 'install', move: 2, round: 3, slots: SLOTS, digest: DIGEST, revision: 1, clockMs: 5, handoff: HANDOFF },
    bytesOf('010c', STAMP, TWO, THREE, SLOTS_BYTES, DIGEST, ONE, FIVE, ONE, TWO, '01000000', THREE, FIVE),
  ],
  [{ kind: 'fence', move: 2, round: 3, slots: SLOTS }, bytesOf('010d', STAMP, TWO, THREE, SLOTS_BYTES)],
  [{ kind: 'thaw', move: 2, round: 3, slots: SLOTS }, bytesOf('010e', STAMP, TWO, THREE, SLOTS_BYTES)],
  [{ kind: 'abort_import', move: 2, slots: SLOTS }, bytesOf('010f', STAMP, TWO, SLOTS_BYTES)],
  [{ kind: 'unfreeze', move: 2, slots: SLOTS }, bytesOf('0110', STAMP, TWO, SLOTS_BYTES)],
  [{ kind: 'release', move: 2, slots: SLOTS }, bytesOf('0111', STAMP, TWO, SLOTS_BYTES)],
  [{ kind: 'trim', floor: 3 }, bytesOf('0123', STAMP, THREE)],
  [{ kind: 'restore_close', move: 2, slots: SLOTS }, bytesOf('012e', STAMP, TWO, SLOTS_BYTES)],
  [
    { kind: 'restore_open', move: 2, slots: SLOTS, revision: 3, clockMs: 1 },
    bytesOf('012f', STAMP, TWO, SLOTS_BYTES, THREE, ONE),
  ],
  [{ kind: 'restore_cancel', move: 2, slots: SLOTS, discard: true }, bytesOf('0130', STAMP, TWO, SLOTS_BYTES, '01')],
  [{ kind: 'fence_moves', move: 2 }, bytesOf('0132', STAMP, TWO)],
  [
    { kind: 'reassign', move: 2, revision: 3, forced: false, slots: SLOTS },
    bytesOf('0133', STAMP, TWO, THREE, '0001', SLOTS_BYTES),
  ],
];

const problem = (...parts: readonly string[]): string => {
  const decoded = decodeCommand(fromHex(...parts));
  return 'detail' in decoded ? decoded.detail : 'none';
};

describe('command encoding', () => {
  it('appends the optional position to a release', () => {
    const command: KvCommand = { kind: 'release', move: 2, slots: SLOTS, install: [1, 5] };
    const bytes = bytesOf('0111', STAMP, TWO, SLOTS_BYTES, ONE, FIVE);
    expect(hex(encodeCommand(command, 5))).toBe(bytes);
    expect(decodeCommand(Buffer.from(bytes, 'hex'))).toEqual({ timestampMs: 5, command });
  });

  it('encodes read-only prefixes alike in their own command and after an install', () => {
    const list = { epoch: 5, prefixes: [{ hex: '612f', sinceEpoch: 2 }] };
    const listBytes = bytesOf(FIVE, '01000000', '0200612f', TWO);
    const [install, installBytes] = COMMANDS.find(([{ kind }]) => kind === 'install')!;
    for (const [command, bytes] of [
      [{ kind: 'set_read_only', list }, bytesOf('013c', STAMP, listBytes)],
      [{ ...install, readOnly: list } as KvCommand, installBytes + listBytes],
    ] as const) {
      expect(hex(encodeCommand(command, 5))).toBe(bytes);
      expect(decodeCommand(Buffer.from(bytes, 'hex'))).toEqual({ timestampMs: 5, command });
    }
  });

  it('encodes the commands of a range deletion', () => {
    const key = Buffer.from('k');
    const idempotency = { key: 'i', fingerprint: Buffer.alloc(16, 7) };
    for (const [command, bytes] of [
      [{ kind: 'delete_keys', writes: [deleteAtRevision(key, 2)] }, bytesOf('013e', STAMP, '01000000', '01006b', TWO)],
      [
        { kind: 'record_outcome', anchor: key, idempotency, text: '{}' },
        bytesOf('013f', STAMP, '04', '01006b', '0169', '07'.repeat(16), '02000000', '7b7d'),
      ],
    ] as const) {
      expect(hex(encodeCommand(command, 5))).toBe(bytes);
      expect(decodeCommand(Buffer.from(bytes, 'hex'))).toEqual({ timestampMs: 5, command });
    }
  });

  it.each(COMMANDS)('is stable for %j', (command, bytes) => {
    expect(hex(encodeCommand(command, 5))).toBe(bytes);
    expect(decodeCommand(Buffer.from(bytes, 'hex'))).toEqual({ timestampMs: 5, command });
  });

  it.each(COMMANDS)('rejects truncation and trailing bytes for %j', (command, bytes) => {
    const whole = Buffer.from(bytes, 'hex');
    const end = command.kind === 'put' ? whole.length - command.value.length : whole.length;
    for (let length = 0; length < end; length++) {
      expect(decodeCommand(whole.subarray(0, length)), `${length} bytes`).toMatchObject({ kind: 'malformed' });
    }
    if (command.kind !== 'put') expect(problem(bytes, '00')).toContain('trailing bytes');
  });

  it('names the invalid field', () => {
    const head = bytesOf('0101', STAMP);
    expect(problem('0101', STAMP.slice(2))).toBe('command is truncated in its header');
    expect(problem(head, '0000', '0100', ZERO)).toBe('command is truncated in its header');
    expect(problem('0101', '000000000000e03f', '0000', '0100', ZERO, ZERO, text('k'))).toContain(
      'timestamp is not a whole',
    );
    expect(problem(head, '8000', '0100', ZERO, ZERO, text('k'))).toBe('command has unknown flags 128');
    expect(problem(head, '0800', '0100', ZERO, ZERO, text('k'))).toBe('command has an invalid expiry');
    expect(problem(head, '0000', '0000', ZERO, ZERO, text('k'))).toBe('command has a key of 0 bytes');
    expect(problem(head, '0000', '0104', ZERO, ZERO, 'aa'.repeat(1_025))).toBe('command has a key of 1025 bytes');
    expect(problem(head, '0000', '0004', ZERO, ZERO, 'aa'.repeat(1_024))).toBe('none');
    expect(problem(head, '0000', '0200', ZERO, ZERO, text('k'))).toBe('command is truncated in its key');
    expect(problem(head, '00ff', '0100', ZERO, ZERO, text('k'), '00')).toBe('command is truncated in its content type');
    expect(problem(head, '00ff', '0100', ZERO, ZERO, text('k'), '0200', '61')).toBe(
      'command is truncated in its content type',
    );
    expect(problem(head, '00ff', '0100', ZERO, ZERO, text('k'), '0104', '61'.repeat(1_025))).toBe(
      'command has a content type of 1025 bytes',
    );
    expect(problem(head, '00ff', '0100', ZERO, ZERO, text('k'), '0004', '61'.repeat(1_024))).toBe('none');
    expect(problem(head, '0063', '0100', ZERO, ZERO, text('k'))).toContain('unknown content type 99');
    expect(problem(head, '0300', '0100', ZERO, '000000000000f0bf', text('k'))).toContain('revision is not a whole');
    expect(problem(head, '0000', '0100', '000000000000f0bf', ZERO, text('k'))).toContain('ttl is not a whole');
    expect(problem(head, '0400', '0100', ZERO, ZERO, text('k'), '01', text(' '), FINGERPRINT)).toContain(
      'idempotency key',
    );
    expect(problem('0102', STAMP, '0000', '0100', ZERO, ZERO, text('k'), '00')).toBe('command has 1 trailing bytes');
    for (const mark of [text(''), text('a b'), '7f', 'c3'])
      expect(problem('0107', STAMP, hex(Buffer.of(mark.length / 2, 0)), mark)).toBe('command has an invalid mark');
    expect(problem('0107', STAMP, 'c900', '61'.repeat(201))).toBe('command has an invalid mark');
    expect(problem('0107', STAMP, 'c800', '61'.repeat(200))).toBe('none');
    for (const row of ['1500', '10000000', '154000'])
      expect(problem('0109', STAMP, '01000000', `0${row.length / 2}00`, row)).toContain('not a dirty key or tombstone');
    for (const kind of ['00', '05', 'fe', 'ff'])
      expect(problem('01', kind, STAMP, TWO, SLOTS_BYTES)).toContain('unknown kind');
  });

  it('validates slots, keys and revisions', () => {
    const disorder = 'has an invalid slot set';
    expect(problem('0106', STAMP, '0000')).toContain(disorder);
    expect(problem('0106', STAMP, '0100', '02000100')).toContain(disorder);
    expect(problem('0106', STAMP, '0100', '00000040')).toContain(disorder);
    expect(problem('0106', STAMP, '0100', '0000ff3f')).toBe('none');
    expect(problem('0103', STAMP, '01000000', '0000', ONE, '00000000')).toContain('has a key of 0 bytes');
    expect(problem('0103', STAMP, '01000000', '0104', 'aa'.repeat(1_025), ONE, '00000000')).toContain('1025 bytes');
    expect(problem('0103', STAMP, '01000000', '0004', 'aa'.repeat(1_024), ONE, '00000000')).toBe('none');
    expect(problem('0103', STAMP, '00000000', '01000000', '0100', text('k'), '01', text(' '))).toContain(
      'idempotency key',
    );
    const install = (revision: number): string => {
      const bytes = Buffer.alloc(8);
      bytes.writeDoubleLE(revision);
      return problem('010c', STAMP, TWO, THREE, SLOTS_BYTES, DIGEST, hex(bytes), FIVE, ONE, TWO, '00000000');
    };
    expect([install(2 ** 52), install(2 ** 52 + 1)]).toEqual(['none', 'command has a revision out of range']);
  });

  it('throws on input that the API must reject', () => {
    const encoded = (command: KvCommand) => () => encodeCommand(command, 1);
    expect(encoded(put('', 'v'))).toThrow('a key of 0 bytes');
    expect(encoded(put('k'.repeat(1_025), 'v'))).toThrow('a key of 1025 bytes');
    expect(encoded(put('k', 'v', { contentType: 'x'.repeat(1_030) }))).toThrow('overlong content type');
    expect(encoded(put('k', 'v', { idempotency: idempotencyOf('', 1) }))).toThrow('invalid idempotency key');
    const short = { key: 't', fingerprint: Buffer.alloc(15) };
    expect(encoded(put('k', 'v', { idempotency: short }))).toThrow('a fingerprint must have 16 bytes');
    expect(encoded({ kind: 'init', slots: [] })).toThrow('slots must be non-empty');
    for (const mark of ['', 'a b', 'ü', 'm'.repeat(201)]) {
      expect(encoded({ kind: 'mark', checkpointId: mark })).toThrow('invalid checkpoint id');
    }
    expect(encoded({ kind: 'init', slots: [[5, 4]] })).toThrow('in order');
    const install = {
      kind: 'install',
      move: 1,
      round: 1,
      slots: SLOTS,
      revision: 1,
      clockMs: 1,
      handoff: HANDOFF,
    } as const;
    expect(encoded({ ...install, digest: 'abc' })).toThrow('32 hexadecimal digits');
  });

  it('round-trips large commands', () => {
    const records = [300, 1, 5_000].map((length) => Buffer.alloc(length, length));
    const page: KvCommand = { kind: 'page', move: 2, slots: SLOTS, records };
    expect(decodeCommand(encodeCommand(page, 5))).toEqual({ timestampMs: 5, command: page });
    const longest = put('k'.repeat(1_024), 'v', { contentType: 'x'.repeat(1_022) });
    expect(decodeCommand(encodeCommand(longest, 5))).toEqual({ timestampMs: 5, command: longest });
  });

  it('decodes negative zero as zero', () => {
    const decoded = decodeCommand(fromHex('0101', STAMP, '0000', '0100', '0000000000000080', ZERO, text('k')));
    if (!('command' in decoded) || decoded.command.kind !== 'put') throw new Error('expected a put');
    expect(Object.is(decoded.command.ttlMs, 0)).toBe(true);
  });

  it('exposes the key and TTL flag of a write', () => {
    const idempotent = encodeCommand(put('k', 'v', { idempotency: idempotencyOf('t', 7) }), 1);
    expect(decodeKeyWrite(idempotent)).toMatchObject({ key: Buffer.from('k'), idempotency: idempotencyOf('t', 7) });
    expect(decodeKeyWrite(encodeCommand(del('k'), 1))).toMatchObject({ key: Buffer.from('k'), idempotency: null });
    expect(decodeKeyWrite(encodeCommand({ kind: 'init', slots: SLOTS }, 1))).toBeNull();
    expect(decodeKeyWrite(idempotent.subarray(0, 31))).toBeNull();
    const times = [put('k', 'v', { ttlMs: 1 }), put('k', 'v'), del('k')].map((write) => encodeCommand(write, 1));
    expect(times.map(hasTtl)).toEqual([true, false, false]);
    expect(hasTtl(times[0]!.subarray(0, 29))).toBe(false);
  });
});

describe('content types', () => {
  it('have stable codes', () => {
    const known = [
      'application/octet-stream',
      'text/plain',
      'text/plain; charset=utf-8',
      'text/plain;charset=UTF-8',
      'application/json',
      'application/x-www-form-urlencoded',
      'text/html',
      'application/xml',
    ];
    expect(known.map(contentTypeCode)).toEqual([0, 1, 2, 3, 4, 5, 6, 7]);
    expect(known.map((_, code) => contentTypeOfCode(code))).toEqual(known);
    expect([contentTypeCode('text/x-mine'), contentTypeOfCode(8)]).toEqual([255, undefined]);
  });
});

describe('result encoding', () => {
  it('is stable', () => {
    const record = { value: Buffer.from('v'), contentType: 'a/b', revision: 2, version: 3, expiresMs: 5 };
    expect([
      hex(encodeResult({ kind: 'stored', created: true, revision: 2, version: 3 })),
      hex(encodeResult({ kind: 'stored', created: false, revision: 2, version: 3 })),
      hex(encodeResult({ kind: 'deleted', revision: 2 })),
      hex(encodeResult({ kind: 'missing' })),
      hex(encodeResult({ kind: 'precondition_failed', revision: 2 })),
      hex(encodeResult({ kind: 'precondition_failed', revision: null })),
      hex(encodeResult({ kind: 'conflict' })),
      hex(encodeResult({ kind: 'not_serving', slot: 0x1234, state: 3, move: 2 })),
      hex(encodeResult({ kind: 'malformed', detail: 'x' })),
      hex(encodeResult({ kind: 'busy' })),
      hex(encodeLookup({ kind: 'found', record })),
      hex(encodeLookup({ kind: 'found', record: { ...record, contentType: 'text/plain' } })),
      hex(encodeLookup({ kind: 'missing' })),
    ]).toEqual([
      bytesOf('0101', '01', TWO, THREE),
      bytesOf('0101', '00', TWO, THREE),
      bytesOf('0102', TWO),
      '0103',
      bytesOf('0104', TWO),
      bytesOf('0104', ZERO),
      '0105',
      bytesOf('0106', '3412', '03', TWO),
      bytesOf('0107', text('x')),
      bytesOf('010a', text('{"kind":"busy"}')),
      bytesOf('0108', 'ff', TWO, THREE, FIVE, '00', '0300', text('a/b'), text('v')),
      bytesOf('0108', '01', TWO, THREE, FIVE, '00', text('v')),
      '0103',
    ]);
  });

  it('names the invalid field', () => {
    const result = (...parts: readonly string[]) => decodeResult(fromHex(...parts));
    const lookup = (...parts: readonly string[]) => decodeLookup(fromHex(...parts));
    const wrong = (detail: string) => ({ kind: 'undecodable', detail });
    expect(result('01')).toEqual(wrong('result is truncated in head'));
    expect(result('010b')).toEqual(wrong('result has unknown kind 11'));
    expect(result('0108')).toEqual(wrong('result has unknown kind 8'));
    expect(lookup('0101')).toEqual(wrong('result has unknown kind 1'));
    expect(result('0103', '00')).toEqual(wrong('result has 1 trailing bytes'));
    expect(result('0106', '3412', '05', TWO)).toEqual(wrong('result has unknown slot state 5'));
    expect(result('0106', '3412', '04', TWO)).toMatchObject({ kind: 'not_serving', state: 4 });
    expect(result('010a', text('{'))).toEqual(wrong('result is not valid JSON'));
    for (const response of ['null', '1', '{}', '{"kind":"found"}']) {
      expect(result('010a', text(response)), response).toEqual(wrong('result has an unknown JSON kind'));
    }
    expect(lookup('0108', '08', TWO, THREE, FIVE, '00')).toEqual(wrong('result has unknown content type 8'));
    expect(lookup('0108', '00', TWO, THREE)).toEqual(wrong('result is truncated in expiry'));
  });

  it('uses JSON for the results of internal commands', () => {
    const kinds = [
      'ok',
      'frozen',
      'installed',
      'aborted',
      'undone',
      'thawed',
      'ended',
      'stale',
      'round_over',
      'mismatch',
    ];
    for (const kind of [...kinds, 'busy', 'expired', 'marked']) {
      expect(decodeResult(fromHex('010a', text(JSON.stringify({ kind }))))).toEqual({ kind });
    }
  });
});

describe('page record encoding', () => {
  const key = Buffer.from('k');
  const slot = slotOfKey(key);
  const fields = { slot, contentType: 'text/plain', revision: 2, version: 1, expiresMs: 0 };
  const row = encodeRecord(key, fields, Buffer.from('v'));
  const id = idempotencyId(slot, key, 't');
  const idempotencyRow = encodeIdempotency(id, slot, Buffer.alloc(16, 7), 9, { kind: 'missing' });
  const problemOf = (record: Uint8Array) => () => decodePageRecord(record);

  it('is stable and round-trips', () => {
    expect([
      hex(encodePageRecord(PageKind.Key, key, '', row)),
      hex(encodePageRecord(PageKind.Idempotency, key, 't', idempotencyRow)),
      hex(encodeRemoval(key, '', 2)),
      hex(encodeRemoval(key, 't', 5)),
    ]).toEqual([
      bytesOf('0101', '0100', '00', text('k'), hex(row)),
      bytesOf('0102', '0100', '01', text('kt'), hex(idempotencyRow)),
      bytesOf('0103', '0100', '00', text('k'), TWO),
      bytesOf('0104', '0100', '01', text('kt'), FIVE),
    ]);
    expect(decodePageRecord(encodePageRecord(PageKind.Key, key, '', row))).toEqual({ kind: 'key', slot, key, row });
    const expected = { kind: 'idempotency', slot, key, idempotencyKey: 't', id, row: idempotencyRow };
    expect(decodePageRecord(encodePageRecord(PageKind.Idempotency, key, 't', idempotencyRow))).toEqual(expected);
    expect(decodePageRecord(encodeRemoval(key, '', 2))).toEqual({
      kind: 'removed',
      slot,
      key,
      idempotencyKey: '',
      revision: 2,
    });
    expect(decodePageRecord(encodeRemoval(key, 't', 5))).toEqual({
      kind: 'removed',
      slot,
      key,
      idempotencyKey: 't',
      revision: 5,
    });
  });

  it('names the invalid field', () => {
    expect(problemOf(fromHex('0201', '0100', '00', text('k')))).toThrow('page record of format 2');
    expect(problemOf(fromHex('0105', '0100', '00', text('k')))).toThrow('unknown kind 5');
    expect(problemOf(fromHex('0103', '0000', '00', TWO))).toThrow('a key of 0 bytes');
    expect(problemOf(fromHex('0103', '0104', '00', 'aa'.repeat(1_025), TWO))).toThrow('a key of 1025 bytes');
    expect(problemOf(fromHex('0103', '0004', '00', 'aa'.repeat(1_024), TWO))).not.toThrow();
    expect(problemOf(fromHex('0103', '0200', '00', text('k')))).toThrow('is truncated in key');
    expect(problemOf(fromHex('0103', '0100', '01', text('kt'), TWO))).toThrow('invalid idempotency key');
    expect(problemOf(fromHex('0104', '0100', '00', text('k'), TWO))).toThrow('invalid idempotency key');
    expect(problemOf(fromHex('0103', '0100', '00', text('k'), TWO, '00'))).toThrow('1 trailing bytes');
    expect(problemOf(encodePageRecord(PageKind.Key, Buffer.from('l'), '', row))).toThrow('checksum of the record head');
    const elsewhere = encodeRecord(key, { ...fields, slot: slot ^ 1 }, Buffer.from('v'));
    expect(problemOf(encodePageRecord(PageKind.Key, key, '', elsewhere))).toThrow('of another slot');
    const fraction = encodeRecord(key, { ...fields, version: 0.5 }, Buffer.from('v'));
    expect(problemOf(encodePageRecord(PageKind.Key, key, '', fraction))).toThrow('invalid revision, version or expiry');
    expect(problemOf(encodePageRecord(PageKind.Idempotency, key, 'u', idempotencyRow))).toThrow('idempotency record');
    const stray = encodeIdempotency(id, slot ^ 1, Buffer.alloc(16, 7), 9, { kind: 'missing' });
    expect(problemOf(encodePageRecord(PageKind.Idempotency, key, 't', stray))).toThrow('of another slot');
  });
});
