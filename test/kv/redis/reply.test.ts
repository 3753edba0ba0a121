import { expect, it } from 'vitest';
import { encodeInParts, encodeReply, type Reply } from '../../../src/kv/redis/protocol/reply.ts';

const LARGE = 'x'.repeat(100_000);

it.each([2, 3] as const)('encodes the large values of an array as parts of their own in RESP%i', (protocol) => {
  const reply: Reply = ['small', LARGE, null, [1, 'nested'], LARGE];
  const parts = encodeInParts(reply, protocol);
  expect(parts.filter((part) => part === LARGE).length).toBe(2);
  expect(parts.join('') === encodeReply(reply, protocol)).toBe(true);
});
