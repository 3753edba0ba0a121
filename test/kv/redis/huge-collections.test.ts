import { expect, it } from 'vitest';
import { COLLECTION_CONTENT_TYPES, encodeItems } from '../../../src/kv/api/format/collection-codec.ts';
import { INTERRUPTED, Workspace } from '../../../src/kv/redis/keyspace/workspace.ts';

it.each([
  ['many', 'list', Array.from({ length: 260_000 }, () => '')],
  ['long', 'set', Array.from({ length: 260 }, (_, i) => String(i).padEnd(16_384))],
] as const)('decodes a collection of %s items only in a thread', (_, type, items) => {
  const value = encodeItems(items);
  const contentType = COLLECTION_CONTENT_TYPES[type];
  const stored = { value, bytes: value.length, contentType, revision: 1, expiresAtMs: null };
  const snapshot = { keys: new Map([['redis/0/k', stored]]), nowMs: 0, valueBytes: 16 * 1_048_576 };
  const onLoop = new Workspace(snapshot, () => false);
  expect(() => onLoop.collection('k', type)).toThrow();
  expect(onLoop.failure).toBe(INTERRUPTED);
  expect(new Workspace(snapshot).collection('k', type).size).toBe(items.length);
});
