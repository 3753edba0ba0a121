import { expect, it } from 'vitest';
import { Glob } from '../../../src/kv/redis/protocol/glob.ts';

it.each([
  { pattern: 'news.*', prefix: 'news.', complexity: 0, matching: ['news.', 'news.a'], other: ['news', 'xnews.'] },
  { pattern: 'a\\*\xff', prefix: 'a*\xff', complexity: 0, matching: ['a*\xff'], other: ['ab\xff', 'a*\xffc'] },
  { pattern: 'h?l*o', prefix: 'h', complexity: 4, matching: ['helo', 'hallo', 'h\0loo'], other: ['hlo', 'helox'] },
  { pattern: '[^a][c-a]**', prefix: '', complexity: 3, matching: ['bb', '\xffcx'], other: ['ab', 'bd', 'b'] },
  { pattern: '', prefix: '', complexity: 0, matching: [''], other: ['a'] },
])('matches $pattern', ({ pattern, prefix, complexity, matching, other }) => {
  const glob = new Glob(pattern);
  expect([glob.prefix, glob.complexity]).toEqual([prefix, complexity]);
  expect([...matching, ...other].filter((subject) => glob.matches(subject))).toEqual(matching);
});
