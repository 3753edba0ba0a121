/** Round-trip and fuzz tests for the Raft message codec. */

import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { type Append, type Heartbeat, type Message, MessageType } from '../../../src/raft/core/index.ts';
import { decodeMessages, encodeMessages, type GroupMessage } from '../../../src/raft/transport/index.ts';
import { MalformedFrame } from '../../../src/raft/transport/malformed-frame.ts';
import { messageSize } from '../../../src/raft/transport/message-codec.ts';
import { entry, message as messageOf } from '../core/single-core.ts';
import { groupMessage } from './arbitrary-message.ts';

const SEED = 20240917;

function decodeAll(frames: readonly Uint8Array[]): GroupMessage[] {
  const out: GroupMessage[] = [];
  for (const frame of frames) decodeMessages(Buffer.from(frame), (group, message) => out.push({ group, message }));
  return out;
}

const heartbeat = (more: Partial<Heartbeat> = {}): Message => messageOf(MessageType.Heartbeat, 2, 3, more);
const append = (data: Buffer): Message => messageOf(MessageType.Append, 2, 3, { entries: [{ ...entry(1, 1), data }] });

describe('message codec', () => {
  it('round-trips in order and splits only between messages', { tags: 'slow' }, async () => {
    await fc.assert(
      fc.property(fc.array(groupMessage, { maxLength: 12 }), fc.integer({ min: 1, max: 4000 }), (batch, limit) => {
        const frames = encodeMessages(batch, limit);
        expect(decodeAll(frames)).toEqual(batch);
        for (const frame of frames) {
          if (frame.length > limit) expect(decodeAll([frame])).toHaveLength(1);
        }
      }),
      { seed: SEED, numRuns: 300 },
    );
  });

  it('predicts the encoded size', async () => {
    await fc.assert(
      fc.property(groupMessage, (one) => {
        expect(encodeMessages([one])[0]!.length).toBe(1 + messageSize(one.message));
      }),
      { seed: SEED },
    );
  });

  it('encodes an empty batch as no frames', () => {
    expect(encodeMessages([])).toEqual([]);
  });

  it('fills a frame up to the limit before it opens the next', () => {
    const one = { group: 5, message: heartbeat() };
    const size = messageSize(one.message);
    const frames = encodeMessages([one, one, one, one, one], 1 + 2 * size);
    expect(frames.map((f) => f.length)).toEqual([1 + 2 * size, 1 + 2 * size, 1 + size]);
  });

  it('decodes entry payloads as views of the frame', () => {
    const data = Buffer.alloc(150, 7);
    const message = append(data);
    const frame = Buffer.from(encodeMessages([{ group: 0, message }])[0]!);
    decodeMessages(frame, (_group, got) => expect((got as Append).entries[0]!.data.buffer).toBe(frame.buffer));
  });

  it('neither sends nor accepts InstallSnapshot, which would restore a core without its data', () => {
    expect(() => encodeMessages([{ group: 1, message: messageOf(MessageType.InstallSnapshot, 2, 3) }])).toThrow(
      'never sent',
    );
    const [frame] = encodeMessages([{ group: 1, message: heartbeat() }]);
    frame![5] = MessageType.InstallSnapshot;
    expect(() => decodeAll([frame!])).toThrow(new MalformedFrame('unknown message type 9'));
  });

  it('rejects an unknown format version', () => {
    expect(() => decodeMessages(Buffer.from([9]), () => {})).toThrow(
      new MalformedFrame('unknown message format version 9'),
    );
  });

  it('rejects a truncated message', async () => {
    await fc.assert(
      fc.property(groupMessage, fc.double({ min: 0, max: 1, maxExcluded: true, noNaN: true }), (one, share) => {
        const frame = Buffer.from(encodeMessages([one])[0]!);
        const cut = Math.floor(share * frame.length);
        if (cut === 1) return;
        expect(() => decodeMessages(frame.subarray(0, cut), () => {})).toThrow(MalformedFrame);
      }),
      { seed: SEED, numRuns: 300 },
    );
  });

  it('throws only MalformedFrame on arbitrary input', { tags: 'slow' }, async () => {
    const bytes = fc.oneof(
      fc.uint8Array({ maxLength: 400 }),
      fc.uint8Array({ maxLength: 400 }).map((tail) => Uint8Array.from([1, ...tail])),
      fc
        .tuple(fc.array(groupMessage, { minLength: 1, maxLength: 3 }), fc.array(fc.tuple(fc.nat(), fc.nat(255))))
        .map(([batch, edits]) => {
          const frame = Buffer.from(encodeMessages(batch)[0]!);
          for (const [at, value] of edits) frame[at % frame.length] = value;
          return frame;
        }),
    );
    await fc.assert(
      fc.property(bytes, (raw) => {
        try {
          decodeMessages(Buffer.from(raw), () => {});
        } catch (error) {
          expect(error).toBeInstanceOf(MalformedFrame);
        }
      }),
      { seed: SEED, numRuns: 3000 },
    );
  });

  it('rejects an entry count that exceeds the frame', () => {
    const message = append(Buffer.alloc(4));
    const frame = Buffer.from(encodeMessages([{ group: 0, message }])[0]!);
    const countAt = frame.length - 4 - 13 - 4;
    expect(frame.readUInt32LE(countAt)).toBe(1);
    frame.writeUInt32LE(0xffff_ffff, countAt);
    expect(() => decodeMessages(frame, () => {})).toThrow(/frame is truncated in entries/);
  });

  it('throws when encoding out-of-range values', () => {
    expect(() => encodeMessages([{ group: -1, message: heartbeat() }])).toThrow(/invariant/);
    expect(() => encodeMessages([{ group: 1, message: heartbeat({ readRound: 1.5 }) }])).toThrow(/invariant/);
    expect(() => encodeMessages([{ group: 1, message: heartbeat({ readRound: -1 }) }])).toThrow(/invariant/);
  });
});
