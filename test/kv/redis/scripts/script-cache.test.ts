import { expect, it } from 'vitest';
import { MAX_CACHE_BYTES, MAX_TOKEN_CACHE_BYTES, ScriptCache } from '../../../../src/kv/redis/scripts/script-cache.ts';

const SCRIPT_BYTES = 100_000;

/** Adds more scripts than a token may have, and returns a function that tells the size of those that are left. */
function flood(cache: ScriptCache, token: string, origin: 'loaded' | 'evaluated'): () => number {
  const shas = Array.from({ length: 60 }, (_, i) => cache.add(token, String(i).padEnd(SCRIPT_BYTES), origin).sha);
  return () => SCRIPT_BYTES * shas.filter((sha) => cache.find(token, sha)).length;
}

it("neither shows nor flushes another token's scripts", () => {
  const cache = new ScriptCache();
  const { sha } = cache.add('a', 'return 1', 'loaded');
  expect(cache.find('b', sha)).toBeUndefined();
  cache.flush('b');
  expect(cache.find('a', sha)).toBeDefined();
  cache.flush('a');
  expect(cache.find('a', sha)).toBeUndefined();
});

it('evicts the scripts of EVAL before those of SCRIPT LOAD', () => {
  const cache = new ScriptCache();
  const { sha } = cache.add('a', 'return 1', 'loaded');
  expect(flood(cache, 'a', 'evaluated')()).toBeLessThanOrEqual(MAX_TOKEN_CACHE_BYTES);
  expect(cache.find('a', sha)).toBeDefined();
});

it('bounds the sum at the expense of the tokens that have the most', () => {
  const cache = new ScriptCache();
  const { sha } = cache.add('modest', 'return 1', 'evaluated');
  const sizes = [...'abcdef'].map((token) => flood(cache, token, 'loaded'));
  expect(sizes.reduce((sum, size) => sum + size(), 0)).toBeLessThanOrEqual(MAX_CACHE_BYTES);
  expect(cache.find('modest', sha)).toBeDefined();
});
