/** Merging session tokens. */
import { expect, it } from 'vitest';
import { mergeSessionTokens } from '../../../../src/kv/api/data/session-token.ts';

it('takes the highest epoch and the highest index of each shard', () => {
  expect(mergeSessionTokens('1.c.5.1-10.2-3.3-1', '1.c.0.1-z.2-4')).toBe('1.c.5.1-10.2-4.3-1');
});

it('drops only the shards that the node removed from the request', () => {
  expect(mergeSessionTokens('1.c.0.1-1.2-1.3-1', '1.c.9.1-2', '1.c.0.1-1.2-1')).toBe('1.c.9.1-2.3-1');
});

it('replaces the token of another cluster', () => {
  expect(mergeSessionTokens('1.old.0.1-z', '1.new.0.1-1')).toBe('1.new.0.1-1');
});

it('turns an oversized token into one that no node can satisfy, and keeps it so', () => {
  const full = `1.c.0${Array.from({ length: 256 }, (_, i) => `.${(i + 1).toString(36)}-1`).join('')}`;
  expect(mergeSessionTokens(full, '1.c.0')).toBe(full);
  expect(mergeSessionTokens(full, '1.c.0.zz-1')).toBe('1.c.zzzzzzzzzz');
  expect(mergeSessionTokens('1.c.zzzzzzzzzz', '1.c.0.1-1')).toBe('1.c.zzzzzzzzzz');
});
