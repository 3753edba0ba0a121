/** Tests the handshake codec and identity checks. */
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import type { Removal } from '../../../src/raft/ports.ts';
import { parseAddress } from '../../../src/raft/transport/address.ts';
import {
  checkIdentity,
  checkTarget,
  clusterIdStillMatches,
  decodeHello,
  decodeHelloResponse,
  encodeHello,
  encodeHelloResponse,
  HandshakeReader,
  type Hello,
  type HelloResponse,
  REJECTIONS,
  type Rejection,
  removalRejection,
} from '../../../src/raft/transport/handshake.ts';
import { MalformedFrame } from '../../../src/raft/transport/malformed-frame.ts';

const SEED = 20240917;
const name = fc.string({ unit: 'grapheme', minLength: 1, maxLength: 20 });
const hello: fc.Arbitrary<Hello> = fc.record({
  clusterId: fc.option(name),
  node: name,
  incarnation: name,
  target: fc.option(name),
});
const response: fc.Arbitrary<HelloResponse> = fc.record({
  clusterId: fc.option(name),
  node: name,
  incarnation: name,
  rejection: fc.option(fc.record({ name: fc.constantFrom(...REJECTIONS), detail: name })),
  maxFrameBytes: fc.nat(),
});

const identity = (clusterId: string | null, incarnation = 'i') => ({ clusterId, node: 'n1', incarnation });

describe('handshake', () => {
  it('round-trips across chunk boundaries and keeps trailing bytes', async () => {
    await fc.assert(
      fc.property(hello, response, fc.nat(200), fc.uint8Array({ maxLength: 20 }), (h, a, cut, tail) => {
        for (const [bytes, check] of [
          [encodeHello(h), (body: Buffer) => expect(decodeHello(body)).toEqual(h)],
          [encodeHelloResponse(a), (body: Buffer) => expect(decodeHelloResponse(body)).toEqual(a)],
        ] as const) {
          const reader = new HandshakeReader();
          const at = cut % bytes.length;
          expect(reader.push(bytes.subarray(0, at))).toBeNull();
          const handshake = reader.push(Buffer.concat([bytes.subarray(at), tail]));
          expect(handshake!.rest.equals(Buffer.from(tail))).toBe(true);
          check(handshake!.body);
        }
      }),
      { seed: SEED, numRuns: 200 },
    );
  });

  it('throws only MalformedFrame on arbitrary input', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 300 }), fc.boolean(), (raw, magic) => {
        const bytes = Buffer.from(magic ? [0x51, 0x52, 0x54, 0x4d, ...raw] : raw);
        for (const decode of [
          () => new HandshakeReader().push(bytes),
          () => decodeHello(bytes),
          () => decodeHelloResponse(bytes),
        ]) {
          try {
            decode();
          } catch (error) {
            expect(error).toBeInstanceOf(MalformedFrame);
          }
        }
      }),
      { seed: SEED, numRuns: 1000 },
    );
  });

  it('rejects another protocol at the first byte', () => {
    expect(() => new HandshakeReader().push(Buffer.from('G'))).toThrow(MalformedFrame);
  });

  it('requires equal cluster ids unless one is null', () => {
    expect(checkIdentity(identity('a'), identity('a'), null)).toBeNull();
    expect(checkIdentity(identity('a'), identity(null), null)).toBeNull();
    expect(checkIdentity(identity(null), identity('b'), null)).toBeNull();
    expect(checkIdentity(identity('a'), identity('b'), null)?.name).toBe('wrong_cluster');
  });

  it('accepts its own name or no target', () => {
    expect(checkTarget('n1', 'n1')).toBeNull();
    expect(checkTarget('n1', null)).toBeNull();
    expect(checkTarget('n1', 'n2')?.name).toBe('wrong_node');
  });

  it('rejects an empty node id', () => {
    const bodyOf = (bytes: Buffer): Buffer => new HandshakeReader().push(bytes)!.body;
    const nobody = { clusterId: null, node: '', incarnation: 'i' };
    expect(() => decodeHello(bodyOf(encodeHello({ ...nobody, target: null })))).toThrow(MalformedFrame);
    expect(() =>
      decodeHelloResponse(bodyOf(encodeHelloResponse({ ...nobody, rejection: null, maxFrameBytes: 1 }))),
    ).toThrow(MalformedFrame);
  });

  it('requires the expected incarnation if one is known', () => {
    expect(checkIdentity(identity('a'), identity('a', 'x'), 'x')).toBeNull();
    expect(checkIdentity(identity('a'), identity('a', 'x'), null)).toBeNull();
    expect(checkIdentity(identity('a'), identity('a', 'y'), 'x')?.name).toBe('wrong_incarnation');
  });

  it('keeps a connection after a join only if the peer is in that cluster', () => {
    expect(clusterIdStillMatches(null, null, null)).toBe(true);
    expect(clusterIdStillMatches('a', null, 'a')).toBe(true);
    expect(clusterIdStillMatches(null, 'a', 'a')).toBe(true);
    expect(clusterIdStillMatches(null, 'b', 'a')).toBe(false);
    expect(clusterIdStillMatches(null, null, 'a')).toBe(false);
  });

  it('parses addresses', () => {
    expect(parseAddress('h.example:80')).toEqual({ host: 'h.example', port: 80 });
    expect(parseAddress('[::1]:80')).toEqual({ host: '::1', port: 80 });
    for (const bad of ['', 'h', 'h:', ':80', 'h:0', 'h:65536', '::1:80', 'h:8a', '[::1]']) {
      expect(parseAddress(bad), bad).toBeNull();
    }
  });
});

describe('a removal', () => {
  const encode = (rejection: Rejection): Buffer =>
    new HandshakeReader().push(encodeHelloResponse({ ...identity('a'), rejection, maxFrameBytes: 1 }))!.body;
  const received = (rejection: Rejection) => decodeHelloResponse(encode(rejection)).rejection!.removal;

  describe.each<[Removal, Rejection['name'], prefix: string]>([
    [{ code: 'removed' }, 'not_admitted', '[removed] '],
    [{ code: 'drained', epoch: 17 }, 'not_admitted', '[drained 17] '],
    [{ code: 'replaced', incarnations: ['a1', 'b2'] }, 'not_admitted', '[replaced a1 b2] '],
    [{ code: 'id_free' }, 'wrong_incarnation', '[id_free] '],
  ])('%j', (removal, name, prefix) => {
    it('does not depend on the text', () => {
      expect(received({ ...removalRejection('n4', removal), detail: 'other words' })).toEqual(removal);
    });

    it('is not concluded from the text alone', () => {
      expect(received({ name, detail: removalRejection('n4', removal).detail })).toBeUndefined();
    });

    it('begins with the code that the previous release reads', () => {
      const body = encode(removalRejection('n4', removal));
      expect([REJECTIONS[body[0]! - 1], body.toString('utf8', 3, 3 + prefix.length)]).toEqual([name, prefix]);
    });
  });

  it.each([
    '',
    'try again later',
    '[paused] this data_dir was drained in epoch 17',
    '[drained] no epoch',
    '[drained soon] no number',
  ])('is not concluded from %j', (detail) => {
    expect(received({ name: 'not_admitted', detail })).toBeUndefined();
  });
});
